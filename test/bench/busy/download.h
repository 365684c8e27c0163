/* The pace of a download: 40 KiB/s, in three segments at a time. */
#define CHUNK_BYTES 4096
#define CHUNK_EVERY_MS 100

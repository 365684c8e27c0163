// Answers every DNS query with one address, so that the path takes the time and not the server. A query must end with
// its question. Other datagrams get no answer.
//
//   dns-server PORT
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define BATCH 64
#define QUERY_BYTES_MAX 512
// The header, RFC 1035 §4.1.1.
#define HEADER_BYTES 12
#define FLAGS_AT 2
#define QUESTIONS_LOW_AT 5
#define ANSWERS_LOW_AT 7
#define IS_RESPONSE 0x80

// The name of the question, type A, class IN, 60 s, 192.0.2.1.
static const uint8_t RECORD[] = {0xc0, HEADER_BYTES, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 1};

// Turns a query into its answer. Returns false if the datagram is no query.
static bool answer(struct iovec *datagram, size_t bytes) {
  uint8_t *message = datagram->iov_base;
  if (bytes <= HEADER_BYTES || message[FLAGS_AT] & IS_RESPONSE || message[QUESTIONS_LOW_AT] != 1) return false;
  message[FLAGS_AT] |= IS_RESPONSE;
  message[ANSWERS_LOW_AT] = 1;
  memcpy(message + bytes, RECORD, sizeof RECORD);
  datagram->iov_len = bytes + sizeof RECORD;
  return true;
}

static void serve_batch(int fd) {
  static uint8_t messages[BATCH][QUERY_BYTES_MAX + sizeof RECORD];
  struct sockaddr_in6 clients[BATCH];
  struct iovec datagrams[BATCH];
  struct mmsghdr queries[BATCH], answers[BATCH];
  for (int at = 0; at < BATCH; at++) {
    datagrams[at] = (struct iovec){messages[at], QUERY_BYTES_MAX};
    queries[at].msg_hdr = (struct msghdr){
        .msg_name = &clients[at], .msg_namelen = sizeof *clients, .msg_iov = &datagrams[at], .msg_iovlen = 1};
  }
  int received = recvmmsg(fd, queries, BATCH, MSG_WAITFORONE, NULL);
  int count = 0;
  for (int at = 0; at < received; at++)
    if (answer(&datagrams[at], queries[at].msg_len)) answers[count++] = queries[at];
  if (count > 0) sendmmsg(fd, answers, count, 0); // the client counts what is lost
}

int main(int count, char **words) {
  if (count != 2) {
    fputs("usage: dns-server PORT\n", stderr);
    return 2;
  }
  struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_port = htons(atoi(words[1]))};
  int fd = socket(AF_INET6, SOCK_DGRAM, 0); // it takes IPv4 too
  if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof address)) {
    perror("dns-server");
    return 1;
  }
  for (;;) serve_batch(fd);
}

// Sends HTTP requests or DNS queries, each from a new socket, and prints one line of JSON. A request fails if it ends
// with an error or has no complete answer by its deadline. wrk cannot tell this: it never counts a connection that
// hangs. dnsperf keeps its sockets.
//
//   requests http|dns ADDRESS PORT SECONDS DEADLINE_MS OPEN PER_SECOND [NETWORK]
//
// OPEN: maximum number of open requests. PER_SECOND 0: the next request begins as soon as one ends. NETWORK: a /16
// of local addresses, from which each request takes a random one.
#include <arpa/inet.h>
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#define OPEN_MAX 4096
#define EVENTS_MAX 64
#define BUCKET_MICROS 10   // resolution of the latencies
#define SWEEP_MICROS 10000 // interval in which deadlines are checked

static const char HTTP_REQUEST[] = "GET /who HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n\r\n";
static const char HTTP_OK[] = "HTTP/1.1 200";
// A query for the address of who.test. The first two bytes are its id.
static uint8_t dns_query[] = {0,   0,   1,   0, 0,   1,   0,   0,   0, 0, 0, 0, 3,
                              'w', 'h', 'o', 4, 't', 'e', 's', 't', 0, 0, 1, 0, 1};

enum outcome { PENDING, SUCCEEDED, FAILED };

struct request {
  int socket;
  int64_t begun_micros; // 0: the record is free
  uint16_t id;
  bool is_sent, is_answered;
};

static bool is_dns;
static struct sockaddr_in server = {.sin_family = AF_INET};
static uint32_t network; // in host order; 0: the kernel chooses the source
static int64_t deadline_micros;
static int poller;

static struct request requests[OPEN_MAX];
static struct request *free_requests[OPEN_MAX];
static int free_count;
static long begun, succeeded, failed;
static uint32_t *latencies; // number of successes in each bucket

static int64_t now_micros(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * INT64_C(1000000) + time.tv_nsec / 1000;
}

static void finish(struct request *request, enum outcome outcome) {
  int64_t micros = now_micros() - request->begun_micros;
  if (outcome == SUCCEEDED && micros < deadline_micros) {
    succeeded++;
    latencies[micros / BUCKET_MICROS]++;
  } else {
    failed++;
  }
  close(request->socket);
  request->begun_micros = 0;
  free_requests[free_count++] = request;
}

static bool open_socket(struct request *request) {
  int fd = request->socket = socket(AF_INET, (is_dns ? SOCK_DGRAM : SOCK_STREAM) | SOCK_NONBLOCK, 0);
  if (fd < 0) return false;
  struct sockaddr_in source = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(network + 1 + random() % 0xfffe)};
  if (network && bind(fd, (struct sockaddr *)&source, sizeof source)) return false;
  if (connect(fd, (struct sockaddr *)&server, sizeof server) && errno != EINPROGRESS) return false;
  struct epoll_event event = {.events = EPOLLET | EPOLLIN | (is_dns ? 0 : EPOLLOUT), .data.ptr = request};
  return epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event) == 0;
}

static bool send_query(struct request *request) {
  memcpy(dns_query, &request->id, sizeof request->id);
  return send(request->socket, dns_query, sizeof dns_query, 0) > 0;
}

static void begin(void) {
  struct request *request = free_requests[--free_count];
  *request = (struct request){.begun_micros = now_micros(), .id = begun++};
  if (!open_socket(request) || (is_dns && !send_query(request))) finish(request, FAILED);
}

// The server closes first, so a request is complete at the end of the stream.
static enum outcome continue_http(struct request *request) {
  if (!request->is_sent) {
    request->is_sent = true;
    return send(request->socket, HTTP_REQUEST, strlen(HTTP_REQUEST), MSG_NOSIGNAL) > 0 ? PENDING : FAILED;
  }
  char answer[1024];
  ssize_t bytes;
  while ((bytes = recv(request->socket, answer, sizeof answer, 0)) > 0)
    if ((size_t)bytes >= strlen(HTTP_OK) && !memcmp(answer, HTTP_OK, strlen(HTTP_OK))) request->is_answered = true;
  if (bytes == 0) return request->is_answered ? SUCCEEDED : FAILED;
  return errno == EAGAIN ? PENDING : FAILED;
}

// An answer with another id is a late one for an earlier socket with this port.
static enum outcome continue_dns(struct request *request) {
  uint8_t answer[512];
  ssize_t bytes;
  while ((bytes = recv(request->socket, answer, sizeof answer, 0)) >= 0)
    if ((size_t)bytes > sizeof dns_query && !memcmp(answer, &request->id, sizeof request->id)) return SUCCEEDED;
  return errno == EAGAIN ? PENDING : FAILED;
}

static void handle_events(int timeout_ms) {
  struct epoll_event events[EVENTS_MAX];
  int count = epoll_wait(poller, events, EVENTS_MAX, timeout_ms);
  for (int at = 0; at < count; at++) {
    struct request *request = events[at].data.ptr;
    enum outcome outcome = is_dns ? continue_dns(request) : continue_http(request);
    if (outcome != PENDING) finish(request, outcome);
  }
}

static void fail_late_requests(int open, int64_t now) {
  for (struct request *request = requests; request < requests + open; request++)
    if (request->begun_micros && now - request->begun_micros >= deadline_micros) finish(request, FAILED);
}

// Begins requests for `seconds`, and returns when all have ended.
static void run(int seconds, int open, long per_second) {
  while (free_count < open) {
    free_requests[free_count] = &requests[free_count];
    free_count++;
  }
  int64_t start = now_micros();
  int64_t end = start + seconds * INT64_C(1000000);
  int64_t swept = start;
  for (int64_t now = start; now < end || free_count < open; now = now_micros()) {
    long due = per_second ? (now - start) * per_second / 1000000 - begun : free_count;
    for (; now < end && due > 0 && free_count > 0; due--) begin();
    handle_events(per_second ? 1 : SWEEP_MICROS / 1000);
    if (now - swept < SWEEP_MICROS) continue;
    fail_late_requests(open, now);
    swept = now;
  }
}

static double percentile_ms(double share) {
  long bucket = 0;
  for (long seen = 0; seen < share * succeeded; bucket++) seen += latencies[bucket];
  return bucket * BUCKET_MICROS / 1000.0;
}

int main(int count, char **words) {
  int open = count >= 8 ? atoi(words[6]) : 0;
  if (open < 1 || open > OPEN_MAX || !inet_aton(words[2], &server.sin_addr)) {
    fputs("usage: requests http|dns ADDRESS PORT SECONDS DEADLINE_MS OPEN PER_SECOND [NETWORK]\n", stderr);
    return 2;
  }
  is_dns = !strcmp(words[1], "dns");
  server.sin_port = htons(atoi(words[3]));
  deadline_micros = atol(words[5]) * 1000;
  network = count > 8 ? ntohl(inet_addr(words[8])) : 0;
  srandom(now_micros());
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  poller = epoll_create1(0);
  latencies = calloc(deadline_micros / BUCKET_MICROS + 1, sizeof *latencies);
  if (setrlimit(RLIMIT_NOFILE, &files) || poller < 0 || !latencies) {
    perror("requests");
    return 1;
  }
  run(atoi(words[4]), open, atol(words[7]));
  printf("{\"succeeded\":%ld,\"failed\":%ld,\"p50Ms\":%.2f,\"p99Ms\":%.2f}\n", succeeded, failed, percentile_ms(0.5),
         percentile_ms(0.99));
}

/*
 * `client SECONDS SEED [KIND ADDRESS PORT AMOUNT SOURCES]...` makes calls for SECONDS. The seed alone decides when they
 * begin. The kinds are:
 *
 *     request, outbound   AMOUNT connections/s to `service.c`, as a Poisson process
 *     dns                 AMOUNT queries/s likewise, each from a new socket
 *     download            AMOUNT downloads at a time: every second one lasts to the end, the others 2 to 10 s
 *
 * SOURCES lists the client addresses that the service may see, with commas between, or is "any".
 *
 * It prints "started" at once, and a line for each call at the end, so that a slow reader delays no call:
 * KIND FAMILY OUTCOME MEMBER LOCAL-PORT START-MS LAG-MS ANSWER-MS PAUSE-MS. `figures.ts` explains the fields.
 */
#define _GNU_SOURCE
#include "download.h"
#include <err.h>
#include <errno.h>
#include <math.h>
#include <netdb.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#define DEADLINE_MS 10000
/* The resolver of glibc sends a query twice, and waits 5 s each time. */
#define DNS_RETRY_MS 5000
#define SHORT_DOWNLOAD_MIN_MS 2000
#define SHORT_DOWNLOAD_MAX_MS 10000
/* The first downloads begin within this time. */
#define RAMP_MS 1000
#define SWEEP_EVERY_MS 100
#define EVENTS_MAX 256
#define WORDS_PER_STREAM 5
#define DNS_IS_RESPONSE 0x80

struct stream {
  const char *kind, *sources;
  struct addrinfo *target;
  bool is_dns;
};

/* Times are in ms since the start. */
struct call {
  const struct stream *stream;
  double due_ms, start_ms, answer_ms, heard_ms, pause_ms;
  /* Bytes after the first line that have not arrived yet. */
  long left_bytes;
  int socket, port, sent_count;
  bool is_download, has_line;
  /* NULL until the call has ended. */
  const char *outcome;
  char member[16];
};

/* Sorted by `due_ms`. The calls [0, started_count) have begun, and [0, oldest) have ended. */
static struct call *calls;
static long call_count, started_count, oldest;
static int poller;
static double origin_ms, length_ms;

static double now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1e3 + now.tv_nsec / 1e6 - origin_ms;
}

static void plan_call(const struct stream *stream, double due_ms, double lasts_ms) {
  static long capacity;
  if (call_count == capacity) calls = reallocarray(calls, capacity = 2 * capacity + 1, sizeof *calls);
  if (calls == NULL) err(1, "plan the calls");
  long bytes = (long)ceil(lasts_ms / CHUNK_EVERY_MS) * CHUNK_BYTES;
  calls[call_count++] =
      (struct call){.stream = stream, .due_ms = due_ms, .left_bytes = bytes, .is_download = bytes > 0, .member = "-"};
}

static void plan_downloads(const struct stream *stream, bool is_long) {
  for (double at_ms = drand48() * RAMP_MS; at_ms < length_ms;) {
    double short_ms = SHORT_DOWNLOAD_MIN_MS + drand48() * (SHORT_DOWNLOAD_MAX_MS - SHORT_DOWNLOAD_MIN_MS);
    double lasts_ms = is_long ? length_ms : short_ms;
    plan_call(stream, at_ms, fmin(lasts_ms, length_ms - at_ms));
    at_ms += lasts_ms;
  }
}

static void plan_stream(char **words) {
  struct stream *stream = malloc(sizeof *stream);
  *stream = (struct stream){.kind = words[0], .sources = words[4], .is_dns = strcmp(words[0], "dns") == 0};
  struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = stream->is_dns ? SOCK_DGRAM : SOCK_STREAM};
  if (getaddrinfo(words[1], words[2], &hints, &stream->target) != 0) errx(2, "%s is no address", words[1]);
  double amount = atof(words[3]);
  if (strcmp(stream->kind, "download") == 0)
    for (int lane = 0; lane < amount; lane++) plan_downloads(stream, lane % 2 == 0);
  else if (amount > 0)
    for (double at_ms = 0; (at_ms -= log(1 - drand48()) * 1e3 / amount) < length_ms;) plan_call(stream, at_ms, 0);
}

static int compare_due(const void *first, const void *second) {
  double difference = ((const struct call *)first)->due_ms - ((const struct call *)second)->due_ms;
  return (difference > 0) - (difference < 0);
}

static void end(struct call *call, const char *outcome) {
  if (!(call->is_download && call->has_line)) call->answer_ms = now_ms() - call->start_ms;
  /* An answer can arrive between the deadline and the next sweep. */
  call->outcome = call->answer_ms > DEADLINE_MS ? "timeout" : outcome;
  close(call->socket);
}

static void watch(struct call *call, int operation, uint32_t events) {
  struct epoll_event event = {.events = events, .data.ptr = call};
  if (epoll_ctl(poller, operation, call->socket, &event) < 0) err(1, "watch a socket");
}

/* Asks for the address of "a.test". The id is the number of the call. */
static void send_query(struct call *call) {
  long id = call - calls;
  uint8_t query[] = {id >> 8, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, 'a', 4, 't', 'e', 's', 't', 0, 0, 1, 0, 1};
  send(call->socket, query, sizeof query, 0);
  call->sent_count++;
}

static void send_request(struct call *call) {
  char text[64];
  int length = snprintf(text, sizeof text, "%ld %ld\n", call - calls, call->left_bytes);
  call->sent_count++;
  if (send(call->socket, text, length, MSG_NOSIGNAL) == length)
    watch(call, EPOLL_CTL_MOD, EPOLLIN);
  else /* a reset after the handshake, as from a service that dies before `accept`, is no refusal */
    end(call, errno == ECONNRESET || errno == EPIPE ? "closed" : "refused");
}

static void start(struct call *call) {
  const struct addrinfo *target = call->stream->target;
  call->start_ms = now_ms();
  call->socket = socket(target->ai_family, target->ai_socktype | SOCK_NONBLOCK, 0);
  if (call->socket < 0) err(1, "open a socket");
  if (connect(call->socket, target->ai_addr, target->ai_addrlen) < 0 && errno != EINPROGRESS) {
    if (errno == EADDRNOTAVAIL) err(1, "take a port");
    end(call, "refused");
    return;
  }
  struct sockaddr_in6 local; /* both families have the port at the same offset */
  getsockname(call->socket, (struct sockaddr *)&local, &(socklen_t){sizeof local});
  call->port = ntohs(local.sin6_port);
  watch(call, EPOLL_CTL_ADD, call->stream->is_dns ? EPOLLIN : EPOLLOUT);
  if (call->stream->is_dns) send_query(call);
}

/* After an error or a wrong answer, the query waits for its retry. */
static void receive_dns(struct call *call) {
  uint8_t answer[512];
  if (read(call->socket, answer, sizeof answer) < 3) return;
  if ((answer[0] << 8 | answer[1]) == (uint16_t)(call - calls) && answer[2] & DNS_IS_RESPONSE) end(call, "answered");
}

static bool is_allowed(const char *source, const char *sources) {
  char wanted[64], list[256];
  snprintf(wanted, sizeof wanted, ",%s,", source);
  snprintf(list, sizeof list, ",%s,", sources);
  return strcmp(sources, "any") == 0 || strstr(list, wanted) != NULL;
}

/* Returns the length of the first line of an answer, or 0 if it is wrong. The service sends it in one segment. */
static int check_line(struct call *call, const char *text) {
  char source[48];
  long token;
  int length;
  if (sscanf(text, "%15s %ld %47s%n", call->member, &token, source, &length) != 3) return 0;
  return token == call - calls && is_allowed(source, call->stream->sources) ? length + 1 : 0;
}

static void receive_tcp(struct call *call) {
  static char text[65536];
  ssize_t bytes = read(call->socket, text, sizeof text - 1);
  if (bytes < 0 && errno == EAGAIN) return;
  double now = now_ms();
  if (call->has_line) call->pause_ms = fmax(call->pause_ms, now - call->heard_ms);
  call->heard_ms = now;
  if (bytes <= 0) {
    bool is_whole = bytes == 0 && call->left_bytes == 0;
    end(call, !call->has_line ? "closed" : is_whole ? "answered" : "cut");
    return;
  }
  if (!call->has_line) {
    text[bytes] = 0;
    int length = check_line(call, text);
    if (length == 0) {
      end(call, "wrong");
      return;
    }
    call->has_line = true;
    call->answer_ms = now - call->start_ms;
    bytes -= length;
  }
  call->left_bytes -= bytes;
}

/* A download that has begun may pause until the deadline after the end of the load. */
static void sweep(double now) {
  for (struct call *call = calls + oldest; call < calls + started_count; call++) {
    if (call->outcome != NULL) continue;
    bool is_flowing = call->is_download && call->has_line;
    if (now >= (is_flowing ? fmax(length_ms, call->heard_ms) : call->start_ms) + DEADLINE_MS)
      end(call, is_flowing ? "cut" : "timeout");
    else if (call->stream->is_dns && now >= call->start_ms + call->sent_count * DNS_RETRY_MS)
      send_query(call);
  }
  while (oldest < started_count && calls[oldest].outcome != NULL) oldest++;
}

static void run(void) {
  for (double sweep_ms = 0; oldest < call_count;) {
    double next_ms = started_count < call_count ? fmin(sweep_ms, calls[started_count].due_ms) : sweep_ms;
    struct epoll_event events[EVENTS_MAX];
    int ready = epoll_wait(poller, events, EVENTS_MAX, fmax(0, ceil(next_ms - now_ms())));
    for (int at = 0; at < ready; at++) {
      struct call *call = events[at].data.ptr;
      if (call->stream->is_dns)
        receive_dns(call);
      else if (call->sent_count == 0)
        send_request(call);
      else
        receive_tcp(call);
    }
    double now = now_ms();
    while (started_count < call_count && calls[started_count].due_ms <= now) start(&calls[started_count++]);
    if (now < sweep_ms) continue;
    sweep(now);
    sweep_ms = now + SWEEP_EVERY_MS;
  }
}

int main(int count, char **words) {
  if (count < 3 || (count - 3) % WORDS_PER_STREAM != 0)
    errx(2, "usage: client SECONDS SEED [KIND ADDRESS PORT AMOUNT SOURCES]...");
  struct rlimit files;
  getrlimit(RLIMIT_NOFILE, &files);
  setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
  length_ms = atof(words[1]) * 1e3;
  srand48(atol(words[2]));
  for (int at = 3; at < count; at += WORDS_PER_STREAM) plan_stream(words + at);
  qsort(calls, call_count, sizeof *calls, compare_due);
  poller = epoll_create1(0);
  puts("started");
  fflush(stdout);
  origin_ms = now_ms();
  run();
  for (struct call *call = calls; call < calls + call_count; call++)
    printf("%s %s %s %s %d %.0f %.0f %.0f %.0f\n", call->stream->kind,
           call->stream->target->ai_family == AF_INET ? "IPv4" : "IPv6", call->outcome, call->member, call->port,
           call->start_ms, call->start_ms - call->due_ms, call->answer_ms, call->pause_ms);
  puts("ended");
}

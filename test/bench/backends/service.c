/*
 * `service NAME PORT MEAN_MS` is a web server with one worker that sleeps. "GET /1.5" takes 1.5 times MEAN_MS after all
 * earlier requests, and is answered with NAME. The times are computed when a request arrives, so a late wake-up does
 * not lower the capacity.
 */
#define _GNU_SOURCE
#include <err.h>
#include <netinet/in.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define BACKLOG 4096
#define WAITING_MAX 65536
#define NS_PER_MS 1000000
#define NS_PER_SECOND 1000000000

struct request {
  int socket;
  int64_t due_ns;
};

/* A ring of the requests [answered, arrived). */
static struct request waiting[WAITING_MAX];
static uint64_t arrived, answered;
/* Time at which the worker has finished all of them. */
static int64_t free_ns;
static int poller;

static int64_t now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (int64_t)now.tv_sec * NS_PER_SECOND + now.tv_nsec;
}

static void watch(int socket, uint32_t flags) {
  struct epoll_event event = {.events = EPOLLIN | flags, .data.fd = socket};
  if (socket < 0 || epoll_ctl(poller, EPOLL_CTL_ADD, socket, &event) < 0) err(1, "watch a socket");
}

static int listen_at(int port) {
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  int on = 1;
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
  if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, BACKLOG) < 0)
    err(1, "listen");
  return listener;
}

/* Health checks send no request, and take none of the worker's time. */
static void read_request(int socket, double mean_ms) {
  char text[256] = {0};
  double size;
  if (read(socket, text, sizeof text - 1) <= 0 || sscanf(text, "GET /%lf", &size) != 1) {
    close(socket);
    return;
  }
  if (arrived - answered == WAITING_MAX) errx(1, "too many requests wait");
  int64_t now = now_ns();
  free_ns = (free_ns > now ? free_ns : now) + (int64_t)(size * mean_ms * NS_PER_MS);
  waiting[arrived++ % WAITING_MAX] = (struct request){socket, free_ns};
}

/* Returns the time in ns until the next answer is due. */
static int64_t answer_due(const char *answer, int length) {
  for (; answered < arrived; answered++) {
    struct request first = waiting[answered % WAITING_MAX];
    int64_t left_ns = first.due_ns - now_ns();
    if (left_ns > 0) return left_ns;
    send(first.socket, answer, length, MSG_NOSIGNAL | MSG_MORE); /* in one segment with the FIN */
    close(first.socket);
  }
  return NS_PER_SECOND;
}

int main(int count, char **words) {
  if (count != 4) errx(2, "usage: service NAME PORT MEAN_MS");
  char answer[128];
  int length = snprintf(answer, sizeof answer, "HTTP/1.0 200 OK\r\n\r\n%.64s\n", words[1]);
  int listener = listen_at(atoi(words[2]));
  double mean_ms = atof(words[3]);
  poller = epoll_create1(0);
  watch(listener, 0);
  for (;;) {
    int64_t left_ns = answer_due(answer, length);
    struct timespec timeout = {left_ns / NS_PER_SECOND, left_ns % NS_PER_SECOND};
    struct epoll_event event;
    if (epoll_pwait2(poller, &event, 1, &timeout, NULL) != 1) continue;
    if (event.data.fd == listener)
      watch(accept(listener, NULL, NULL), EPOLLONESHOT);
    else
      read_request(event.data.fd, mean_ms);
  }
}

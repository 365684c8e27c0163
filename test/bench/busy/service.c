/*
 * `service NAME PORT` answers the request "TOKEN BYTES\n" with the line "NAME TOKEN CLIENT-ADDRESS\n", in both
 * families. It then sends BYTES more at the pace of `download.h`, and closes the connection.
 */
#define _GNU_SOURCE
#include "download.h"
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#define BACKLOG 4096
#define EVENTS_MAX 64
#define DOWNLOADS_MAX 8192
#define MAPPED_IPV4_AT 12

struct download {
  int socket;
  long left_bytes;
};

static struct download downloads[DOWNLOADS_MAX];
static int download_count, poller;

static void watch(int fd, uint32_t flags) {
  struct epoll_event event = {.events = EPOLLIN | flags, .data.fd = fd};
  if (fd < 0 || epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event) < 0) err(1, "watch a descriptor");
}

static int listen_at(int port) {
  int listener = socket(AF_INET6, SOCK_STREAM, 0);
  struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_port = htons(port)};
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)); /* for a restart */
  if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, BACKLOG) < 0)
    err(1, "listen");
  return listener;
}

static int start_timer(void) {
  int timer = timerfd_create(CLOCK_MONOTONIC, 0);
  struct timespec period = {.tv_nsec = CHUNK_EVERY_MS * 1000000L};
  if (timerfd_settime(timer, 0, &(struct itimerspec){period, period}, NULL) < 0) err(1, "start a timer");
  return timer;
}

static void name_client(int socket, char text[INET6_ADDRSTRLEN]) {
  struct sockaddr_in6 client = {0};
  getpeername(socket, (struct sockaddr *)&client, &(socklen_t){sizeof client});
  if (IN6_IS_ADDR_V4MAPPED(&client.sin6_addr))
    inet_ntop(AF_INET, client.sin6_addr.s6_addr + MAPPED_IPV4_AT, text, INET6_ADDRSTRLEN);
  else
    inet_ntop(AF_INET6, &client.sin6_addr, text, INET6_ADDRSTRLEN);
}

/* Health checks send no request. */
static void answer(int socket, const char *name) {
  char text[128] = {0}, client[INET6_ADDRSTRLEN];
  long token, bytes;
  if (read(socket, text, sizeof text - 1) <= 0 || sscanf(text, "%ld %ld", &token, &bytes) != 2) {
    close(socket);
    return;
  }
  name_client(socket, client);
  int length = snprintf(text, sizeof text, "%.15s %ld %s\n", name, token, client);
  send(socket, text, length, MSG_NOSIGNAL | (bytes == 0 ? MSG_MORE : 0)); /* in one segment with the FIN */
  if (download_count == DOWNLOADS_MAX) errx(1, "too many downloads");
  if (bytes == 0)
    close(socket);
  else
    downloads[download_count++] = (struct download){socket, bytes};
}

/* Returns false if the download has ended. */
static bool send_chunks(struct download *download, uint64_t count) {
  static const char CHUNK[CHUNK_BYTES];
  for (; count > 0 && download->left_bytes > 0; count--) {
    long bytes = download->left_bytes < CHUNK_BYTES ? download->left_bytes : CHUNK_BYTES;
    ssize_t sent = send(download->socket, CHUNK, bytes, MSG_NOSIGNAL);
    if (sent < 0) return errno == EAGAIN;
    download->left_bytes -= sent;
  }
  return download->left_bytes > 0;
}

static void continue_downloads(int timer) {
  uint64_t periods;
  if (read(timer, &periods, sizeof periods) < 0) err(1, "read the timer");
  for (int at = download_count - 1; at >= 0; at--) {
    if (send_chunks(&downloads[at], periods)) continue;
    close(downloads[at].socket);
    downloads[at] = downloads[--download_count];
  }
}

int main(int count, char **words) {
  if (count != 3) errx(2, "usage: service NAME PORT");
  int listener = listen_at(atoi(words[2])), timer = start_timer();
  poller = epoll_create1(0);
  watch(listener, 0);
  watch(timer, 0);
  for (;;) {
    struct epoll_event events[EVENTS_MAX];
    int ready = epoll_wait(poller, events, EVENTS_MAX, -1);
    for (int at = 0; at < ready; at++) {
      int fd = events[at].data.fd;
      if (fd == listener)
        watch(accept4(listener, NULL, NULL, SOCK_NONBLOCK), EPOLLONESHOT);
      else if (fd == timer)
        continue_downloads(timer);
      else
        answer(fd, words[1]);
    }
  }
}

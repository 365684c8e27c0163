/*
 * Holds very many TCP connections. A process may have few files, so each one takes only a part of them.
 *
 *     hold serve PORT                      echoes each byte
 *     hold call ADDRESS PORT COUNT RATE    reads the words open, talk and close from its input, one per line
 *
 * A caller takes each step with all connections, RATE of them a second, and then prints a line of JSON. Its source
 * addresses are in 198.18.0.0/16.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#define PER_PROCESS 15000
#define FIRST_PORT 10000
#define FIRST_SOURCE 0xc6120001
#define DEADLINE_SECONDS 10
/* The steps are taken one after the other, so a part gives up after this many failures. */
#define FAILURES_MAX 3

struct counts {
  long failed, late;
};

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

/* Returns true in the child, which ends with its parent. */
static bool is_child(void) {
  pid_t pid = fork();
  if (pid < 0) err(1, "fork");
  if (pid == 0) prctl(PR_SET_PDEATHSIG, SIGKILL);
  return pid == 0;
}

static void watch(int poll, int fd) { epoll_ctl(poll, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN, {.fd = fd}}); }

/* A process that is full leaves the listener to a child. */
static void serve(int port) {
  int listener = socket(AF_INET, SOCK_STREAM, 0), poll = epoll_create1(0), accepted = 0;
  struct sockaddr_in own = {AF_INET, htons(port)};
  if (bind(listener, (void *)&own, sizeof own) || listen(listener, SOMAXCONN)) err(1, "listen");
  watch(poll, listener);
  for (struct epoll_event event;;) {
    if (epoll_wait(poll, &event, 1, -1) != 1) continue;
    char byte;
    if (event.data.fd != listener) {
      if (read(event.data.fd, &byte, 1) != 1 || write(event.data.fd, &byte, 1) != 1) close(event.data.fd);
      continue;
    }
    watch(poll, accept(listener, 0, 0));
    if (++accepted < PER_PROCESS) continue;
    epoll_ctl(poll, EPOLL_CTL_DEL, listener, 0);
    if (!is_child()) continue;
    closefrom(listener + 1);
    watch(poll = epoll_create1(0), listener);
    accepted = 0;
  }
}

static bool take_step(char step, int *fd, const struct sockaddr_in *from, const struct sockaddr_in *to) {
  char byte = 0;
  if (step == 'c') return !close(*fd);
  if (step == 't') return send(*fd, &byte, 1, MSG_NOSIGNAL) == 1 && read(*fd, &byte, 1) == 1;
  struct timeval deadline = {DEADLINE_SECONDS};
  *fd = socket(AF_INET, SOCK_STREAM, 0);
  setsockopt(*fd, SOL_SOCKET, SO_SNDTIMEO, &deadline, sizeof deadline);
  setsockopt(*fd, SOL_SOCKET, SO_RCVTIMEO, &deadline, sizeof deadline);
  return !bind(*fd, (void *)from, sizeof *from) && !connect(*fd, (void *)to, sizeof *to);
}

/* Reads steps from `line`, and writes their counts to it. */
static void call(int line, int part, int count, int rate, const struct sockaddr_in *to) {
  static int fds[PER_PROCESS];
  for (char step; read(line, &step, 1) == 1;) {
    struct counts counts = {};
    double first = now();
    for (int at = 0; at < count; at++) {
      struct sockaddr_in from = {AF_INET, htons(FIRST_PORT + at), {htonl(FIRST_SOURCE + part)}};
      if (first + (double)at / rate > now() + 0.001) usleep(1000);
      double begun = now();
      if (counts.failed >= FAILURES_MAX || !take_step(step, &fds[at], &from, to))
        counts.failed++;
      else if (now() - begun >= 1)
        counts.late++;
    }
    if (write(line, &counts, sizeof counts) < 0) break;
  }
  exit(0);
}

int main(int count, char **words) {
  struct rlimit files = {PER_PROCESS + 1000, PER_PROCESS + 1000};
  if (setrlimit(RLIMIT_NOFILE, &files)) err(1, "setrlimit");
  if (count == 3) serve(atoi(words[2]));
  if (count != 6) errx(2, "hold serve PORT | hold call ADDRESS PORT COUNT RATE");
  struct sockaddr_in to = {AF_INET, htons(atoi(words[3])), {inet_addr(words[2])}};
  int total = atoi(words[4]), parts = (total + PER_PROCESS - 1) / PER_PROCESS, lines[parts];
  for (int part = 0; part < parts; part++) {
    int pair[2], left = total - part * PER_PROCESS;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET, 0, pair)) err(1, "socketpair");
    if (is_child()) call(pair[1], part, left < PER_PROCESS ? left : PER_PROCESS, atoi(words[5]), &to);
    close(pair[1]);
    lines[part] = pair[0];
  }
  for (char word[16]; fgets(word, sizeof word, stdin);) {
    struct counts all = {}, counts;
    for (int part = 0; part < parts; part++) {
      if (write(lines[part], word, 1) != 1 || read(lines[part], &counts, sizeof counts) != sizeof counts)
        err(1, "part");
      all.failed += counts.failed;
      all.late += counts.late;
    }
    printf("{\"failed\":%ld,\"late\":%ld}\n", all.failed, all.late);
    fflush(stdout);
  }
}

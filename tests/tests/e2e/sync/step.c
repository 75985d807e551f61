// Preloaded into `dfs`: raises the signal STEP_SIGNAL after the STEP-th write to a socket.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

static ssize_t count(int fd, ssize_t written) {
  static atomic_int steps;
  struct stat status;
  if (written > 0 && !fstat(fd, &status) && S_ISSOCK(status.st_mode) && ++steps == atoi(getenv("STEP")))
    kill(getpid(), atoi(getenv("STEP_SIGNAL")));
  return written;
}

ssize_t send(int fd, const void *bytes, size_t length, int flags) {
  __typeof__(send) *next = dlsym(RTLD_NEXT, "send");
  return count(fd, next(fd, bytes, length, flags));
}

ssize_t writev(int fd, const struct iovec *parts, int length) {
  __typeof__(writev) *next = dlsym(RTLD_NEXT, "writev");
  return count(fd, next(fd, parts, length));
}

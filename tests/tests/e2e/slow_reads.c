// A library for LD_PRELOAD. While the file $OVERLAP exists, each pread is slow, and appends to that
// file how many are running.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int running;

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) {
    int log = open(getenv("OVERLAP"), O_WRONLY | O_APPEND);
    if (log >= 0) {
        dprintf(log, "%d\n", ++running);
        usleep(60000);
        running--;
        close(log);
    }
    return syscall(SYS_pread64, file, buffer, length, offset);
}

ssize_t pread(int file, void *buffer, size_t length, off_t offset) { return pread64(file, buffer, length, offset); }

// A library for LD_PRELOAD: while the file $SLOW exists, the two syncs of a replica outlast a pipeline's timeout.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW"), F_OK) == 0) sleep(6);
    return syscall(SYS_fdatasync, file);
}

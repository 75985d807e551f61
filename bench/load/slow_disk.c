// A library for LD_PRELOAD that makes each tmpfs act as a slow disk. Compile it with MIB_PER_SECOND, SEEK_MS and HAS_CACHE
// defined. A disk serves one request at a time. Every byte takes time, and a read or a sync also takes a seek.
//
// With HAS_CACHE, a read without O_DIRECT pays only for the pages that no such read has fetched before. A write never
// fills that cache, and always waits for the disk.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

enum { DISKS_MAX = 16, SECOND = 1000000000, PAGE = 4096, PAGES = 1 << 21 };
// In place of an offset: the call is a write or a sync, or has read up to the file's position.
enum { NO_READ = -1, AT_POSITION = -2 };
static struct { dev_t device; long busy_until; } disks[DISKS_MAX];
// A page evicts the one in its slot.
static struct { unsigned long key; long ready_at; } cache[PAGES];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static long transfer_time(long bytes) { return bytes * (double)SECOND / (MIB_PER_SECOND << 20); }

// Queues the missing pages of a range on a disk, and returns when the last page is in the cache.
static long fetch(const struct stat *status, long offset, long bytes, long now, long *busy_until) {
    unsigned long first_key = (status->st_ino * 4099 + status->st_dev) * 0x9e3779b97f4a7c15 >> 1;
    long end = now, seek = SEEK_MS * 1000000L;
    for (long page = offset / PAGE; page * PAGE < offset + bytes; page++) {
        unsigned long key = first_key + page, slot = key % PAGES;
        if (cache[slot].key != key) {
            cache[slot].key = key;
            cache[slot].ready_at = *busy_until += seek + transfer_time(PAGE);
            seek = 0;
        }
        if (end < cache[slot].ready_at) end = cache[slot].ready_at;
    }
    return end;
}

// Waits until the disk has served a call that returned `bytes`, and returns that.
static long serve(int file, int seeks, long offset, long bytes) {
    struct statfs system;
    struct stat status;
    struct timespec time;
    if (bytes < 0 || fstatfs(file, &system) || system.f_type != TMPFS_MAGIC) return bytes;
    // Devices such as /dev/null are on a tmpfs too.
    if (fstat(file, &status) || S_ISCHR(status.st_mode)) return bytes;
    if (offset == AT_POSITION) offset = lseek(file, 0, SEEK_CUR) - bytes;
    int uses_cache = HAS_CACHE && offset != NO_READ && !(fcntl(file, F_GETFL) & O_DIRECT);
    clock_gettime(CLOCK_MONOTONIC, &time);
    long end, now = time.tv_sec * SECOND + time.tv_nsec;

    pthread_mutex_lock(&lock);
    int index = 0;
    while (disks[index].device && disks[index].device != status.st_dev) {
        if (++index == DISKS_MAX) abort();
    }
    disks[index].device = status.st_dev;
    long *busy_until = &disks[index].busy_until;
    if (*busy_until < now) *busy_until = now;
    if (uses_cache) {
        end = fetch(&status, offset, bytes, now, busy_until);
    } else {
        end = *busy_until += seeks * SEEK_MS * 1000000L + transfer_time(bytes);
    }
    pthread_mutex_unlock(&lock);

    time = (struct timespec){end / SECOND, end % SECOND};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {}
    return bytes;
}

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) {
    return serve(file, 1, offset, syscall(SYS_pread64, file, buffer, length, offset));
}

ssize_t pread(int file, void *buffer, size_t length, off_t offset) { return pread64(file, buffer, length, offset); }

ssize_t read(int file, void *buffer, size_t length) {
    return serve(file, 1, AT_POSITION, syscall(SYS_read, file, buffer, length));
}

ssize_t sendfile64(int socket, int file, off64_t *offset, size_t length) {
    long start = offset ? *offset : AT_POSITION;
    return serve(file, 1, start, syscall(SYS_sendfile, socket, file, offset, length));
}

ssize_t pwrite64(int file, const void *buffer, size_t length, off64_t offset) {
    return serve(file, 0, NO_READ, syscall(SYS_pwrite64, file, buffer, length, offset));
}

ssize_t pwrite(int file, const void *buffer, size_t length, off_t offset) { return pwrite64(file, buffer, length, offset); }

ssize_t write(int file, const void *buffer, size_t length) {
    return serve(file, 0, NO_READ, syscall(SYS_write, file, buffer, length));
}

int fsync(int file) { return serve(file, 1, NO_READ, syscall(SYS_fsync, file)); }

int fdatasync(int file) { return serve(file, 1, NO_READ, syscall(SYS_fdatasync, file)); }

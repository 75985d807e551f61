// fsops OPERATION PATH THREADS LIMIT: repeats a file operation on several threads and prints operations per second.
//
//   create create-fsync stat read unlink   LIMIT files of 4 KiB in the directory PATH
//   create-xattr overwrite                 the same with an extended attribute, or with O_TRUNC
//   mkdir rename rmdir                     LIMIT directories in the directory PATH
//   extend                                 LIMIT writes of 8 KiB to the new file PATH, each followed by fstat
//   pread pwrite                           random pages of the file PATH for LIMIT ms; each write is fsynced
//   pread-own pwrite-own                   the same with one file per thread: PATH.0, PATH.1, ...
//
// After changes, the clock stops only when an fsync of the directory returns, so that write-behind is included.
// Any error ends the program with status 1 and no figure.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <time.h>
#include <unistd.h>

enum { PAGE = 4096, THREADS_MAX = 256 };

struct worker {
    pthread_t thread;
    long id;
    long done;
    unsigned short seed[3];
    int file;    // Only for operations on one open file.
    off_t pages; // The size of that file.
    char buffer[2 * PAGE];
};

struct operation {
    const char *name;
    void (*step)(struct worker *worker, long index);
    enum { IN_DIRECTORY, NEW_FILE, SHARED_FILE, OWN_FILE } place;
    bool changes;
};

// Set before the threads start.
static const struct operation *operation;
static const char *path;
static long threads, limit;
static pthread_barrier_t start_line;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void check(bool ok, const char *call, const char *name) {
    if (!ok) err(1, "%s %s", call, name);
}

// A short read or write sets no errno.
static void check_length(ssize_t length, ssize_t expected, const char *call, const char *name) {
    check(length >= 0, call, name);
    if (length != expected) errx(1, "%s %s: %zd bytes instead of %zd", call, name, length, expected);
}

static int open_or_exit(const char *name, int flags) {
    int file = open(name, flags, 0644);
    check(file >= 0, "open", name);
    return file;
}

static const char *entry(char name[PATH_MAX], char prefix, long index) {
    snprintf(name, PATH_MAX, "%s/%c%06ld", path, prefix, index);
    return name;
}

enum extra { NOTHING, FSYNC, XATTR };

static void write_file(struct worker *worker, long index, int flags, enum extra extra) {
    char name[PATH_MAX];
    int file = open_or_exit(entry(name, 'f', index), flags | O_WRONLY);
    check_length(write(file, worker->buffer, PAGE), PAGE, "write", name);
    if (extra == FSYNC) check(fsync(file) == 0, "fsync", name);
    if (extra == XATTR) check(fsetxattr(file, "user.origin", "bench", 5, 0) == 0, "fsetxattr", name);
    check(close(file) == 0, "close", name);
}

static void do_create(struct worker *worker, long index) { write_file(worker, index, O_CREAT | O_EXCL, NOTHING); }

static void do_create_fsync(struct worker *worker, long index) { write_file(worker, index, O_CREAT | O_EXCL, FSYNC); }

static void do_create_xattr(struct worker *worker, long index) { write_file(worker, index, O_CREAT | O_EXCL, XATTR); }

static void do_overwrite(struct worker *worker, long index) { write_file(worker, index, O_TRUNC, NOTHING); }

static void do_stat(struct worker *worker, long index) {
    (void)worker;
    char name[PATH_MAX];
    struct stat status;
    check(stat(entry(name, 'f', index), &status) == 0, "stat", name);
    check_length(status.st_size, PAGE, "stat", name);
}

// The same thread wrote the file, so it holds that thread's buffer.
static void do_read(struct worker *worker, long index) {
    char name[PATH_MAX], page[PAGE];
    int file = open_or_exit(entry(name, 'f', index), O_RDONLY);
    check_length(read(file, page, PAGE), PAGE, "read", name);
    if (memcmp(page, worker->buffer, PAGE) != 0) errx(1, "read %s: wrong bytes", name);
    check(close(file) == 0, "close", name);
}

static void do_unlink(struct worker *worker, long index) {
    (void)worker;
    char name[PATH_MAX];
    check(unlink(entry(name, 'f', index)) == 0, "unlink", name);
}

static void do_mkdir(struct worker *worker, long index) {
    (void)worker;
    char name[PATH_MAX];
    check(mkdir(entry(name, 'd', index), 0755) == 0, "mkdir", name);
}

static void do_rename(struct worker *worker, long index) {
    (void)worker;
    char from[PATH_MAX], to[PATH_MAX];
    check(rename(entry(from, 'd', index), entry(to, 'e', index)) == 0, "rename", from);
}

static void do_rmdir(struct worker *worker, long index) {
    (void)worker;
    char name[PATH_MAX];
    check(rmdir(entry(name, 'e', index)) == 0, "rmdir", name);
}

static void do_extend(struct worker *worker, long index) {
    const ssize_t length = sizeof worker->buffer;
    struct stat status;
    check_length(pwrite(worker->file, worker->buffer, length, index * length), length, "pwrite", path);
    check(fstat(worker->file, &status) == 0, "fstat", path);
    check_length(status.st_size, (index + 1) * length, "fstat", path);
}

static off_t random_offset(struct worker *worker) { return nrand48(worker->seed) % worker->pages * PAGE; }

static void do_pread(struct worker *worker, long index) {
    (void)index;
    check_length(pread(worker->file, worker->buffer, PAGE, random_offset(worker)), PAGE, "pread", path);
}

static void do_pwrite(struct worker *worker, long index) {
    memcpy(worker->buffer, &index, sizeof index);
    check_length(pwrite(worker->file, worker->buffer, PAGE, random_offset(worker)), PAGE, "pwrite", path);
    check(fsync(worker->file) == 0, "fsync", path);
}

static const struct operation operations[] = {
    {"create", do_create, IN_DIRECTORY, true},
    {"create-fsync", do_create_fsync, IN_DIRECTORY, true},
    {"create-xattr", do_create_xattr, IN_DIRECTORY, true},
    {"overwrite", do_overwrite, IN_DIRECTORY, true},
    {"stat", do_stat, IN_DIRECTORY, false},
    {"read", do_read, IN_DIRECTORY, false},
    {"unlink", do_unlink, IN_DIRECTORY, true},
    {"mkdir", do_mkdir, IN_DIRECTORY, true},
    {"rename", do_rename, IN_DIRECTORY, true},
    {"rmdir", do_rmdir, IN_DIRECTORY, true},
    {"extend", do_extend, NEW_FILE, true},
    {"pread", do_pread, SHARED_FILE, false},
    {"pread-own", do_pread, OWN_FILE, false},
    {"pwrite", do_pwrite, SHARED_FILE, true},
    {"pwrite-own", do_pwrite, OWN_FILE, true},
};

static bool limit_is_time(void) { return operation->place == SHARED_FILE || operation->place == OWN_FILE; }

static void prepare(struct worker *worker, long id) {
    *worker = (struct worker){.id = id, .seed = {0x330e, id, id * 7919}, .file = -1};
    for (size_t i = 0; i < sizeof worker->buffer; i++) worker->buffer[i] = nrand48(worker->seed) >> 8;
    if (operation->place == NEW_FILE) worker->file = open_or_exit(path, O_CREAT | O_EXCL | O_WRONLY);
    if (!limit_is_time()) return;

    char own[PATH_MAX];
    snprintf(own, sizeof own, "%s.%ld", path, id);
    const char *name = operation->place == OWN_FILE ? own : path;
    struct stat status;
    worker->file = open_or_exit(name, operation->changes ? O_RDWR : O_RDONLY);
    check(fstat(worker->file, &status) == 0, "fstat", name);
    worker->pages = status.st_size / PAGE;
    if (worker->pages == 0) errx(1, "%s is smaller than a page", name);
}

static void *work(void *argument) {
    struct worker *worker = argument;
    pthread_barrier_wait(&start_line);
    const double deadline = now() + limit / 1e3;
    // Random reads also end after a quarter of the pages: more would increasingly hit the page cache.
    const long steps = !limit_is_time() ? limit : operation->changes ? LONG_MAX - threads : worker->pages / 4;
    const long stride = operation->place == OWN_FILE ? 1 : threads;
    for (long index = worker->id; index < steps; index += stride) {
        if (limit_is_time() && now() > deadline) break;
        operation->step(worker, index);
        worker->done++;
    }
    if (worker->file >= 0) check(close(worker->file) == 0, "close", path);
    return NULL;
}

static void parse(int count, char **words) {
    if (count != 5) errx(2, "usage: fsops OPERATION PATH THREADS LIMIT");
    for (size_t i = 0; i < sizeof operations / sizeof *operations; i++) {
        if (strcmp(operations[i].name, words[1]) == 0) operation = &operations[i];
    }
    if (!operation) errx(2, "no such operation: %s", words[1]);
    path = words[2];
    threads = atol(words[3]);
    limit = atol(words[4]);
    if (threads < 1 || threads > THREADS_MAX || limit < 1) errx(2, "THREADS or LIMIT is out of range");
}

int main(int count, char **words) {
    static struct worker workers[THREADS_MAX];
    parse(count, words);
    pthread_barrier_init(&start_line, NULL, threads + 1);
    for (long id = 0; id < threads; id++) {
        prepare(&workers[id], id);
        if (pthread_create(&workers[id].thread, NULL, work, &workers[id]) != 0) errx(1, "cannot start a thread");
    }

    // Read the clock first: after the barrier, the workers may run long before this thread does.
    const double start = now();
    pthread_barrier_wait(&start_line);
    long done = 0;
    for (long id = 0; id < threads; id++) {
        pthread_join(workers[id].thread, NULL);
        done += workers[id].done;
    }
    if (operation->changes) {
        const char *directory = operation->place == IN_DIRECTORY ? path : ".";
        check(fsync(open_or_exit(directory, O_RDONLY | O_DIRECTORY)) == 0, "fsync", directory);
    }
    printf("%f\n", done / (now() - start));
    return 0;
}

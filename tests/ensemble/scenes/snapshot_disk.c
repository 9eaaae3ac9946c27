// A library for LD_PRELOAD that delays each flush of a snapshot file by the time that its new bytes would
// take on a slow disk. tests/build.rs builds it, and snapshot_disk.rs uses it.
//
// The directory SNAPSHOT_DISK has the file `rate`, in bytes per second; 0 means no delay. The library creates
// the file `delayed` there when it delays a flush, with the size of that snapshot.

#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// A new rate takes effect after this many seconds.
#define STEP_S 0.05
#define DESCRIPTORS 4096

// The size of each open snapshot at its last flush.
static struct {
    ino_t inode;
    off_t bytes;
} flushed[DESCRIPTORS];

static int open_control(const char *name, int flags) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("SNAPSHOT_DISK"), name);
    return open(path, flags | O_CLOEXEC, 0644);
}

static double read_rate(void) {
    char text[32] = {0};
    int file = open_control("rate", O_RDONLY);
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atof(text) : 0;
}

static void delay(int descriptor) {
    char link[64], path[PATH_MAX] = {0};
    struct stat file;
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/writing-snapshot") ||
        fstat(descriptor, &file) < 0) {
        return;
    }
    int slot = descriptor % DESCRIPTORS;
    int is_same = flushed[slot].inode == file.st_ino && flushed[slot].bytes <= file.st_size;
    double bytes = file.st_size - (is_same ? flushed[slot].bytes : 0);
    flushed[slot].inode = file.st_ino;
    flushed[slot].bytes = file.st_size;
    for (double rate; bytes > 0 && (rate = read_rate()) > 0; bytes -= rate * STEP_S) {
        int delayed = open_control("delayed", O_WRONLY | O_CREAT);
        syscall(SYS_ftruncate, delayed, file.st_size);
        close(delayed);
        usleep(1e6 * (bytes < rate * STEP_S ? bytes / rate : STEP_S));
    }
}

int fsync(int descriptor) {
    delay(descriptor);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    delay(descriptor);
    return syscall(SYS_fdatasync, descriptor);
}

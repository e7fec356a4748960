/* What the system tells a process, made up: its wall clock is as many microseconds ahead as the file WALL_CLOCK says, and
   nobody finds a node by its name for as long as there is the file NAMES_HANG. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL

/* The system calls, since what the C library would do in their place may need memory before there is any. */
static long long nanos(clockid_t clock) {
    struct timespec now = {0};
    syscall(SYS_clock_gettime, clock, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static long long wall_clock(void) {
    static long long ahead, looked;
    long long now = nanos(CLOCK_MONOTONIC);
    const char *path = getenv("WALL_CLOCK");
    if (path && now - looked > SECOND / 100) {
        char text[32] = {0};
        int file = open(path, O_RDONLY);
        if (file >= 0 && read(file, text, sizeof text - 1) > 0) ahead = atoll(text) * 1000;
        if (file >= 0) close(file);
        looked = now;
    }
    return nanos(CLOCK_REALTIME) + ahead;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE) return syscall(SYS_clock_gettime, clock, time);
    long long now = wall_clock();
    *time = (struct timespec){now / SECOND, now % SECOND};
    return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    long long now = wall_clock();
    *time = (struct timeval){now / SECOND, now % SECOND / 1000};
    return 0;
}

time_t time(time_t *time) {
    time_t now = wall_clock() / SECOND;
    if (time) *time = now;
    return now;
}

int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *looked_up = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *hangs = getenv("NAMES_HANG");
    if (!hangs || !name || strcmp(name, "node.torture")) return looked_up(name, port, hints, found);
    while (access(hangs, F_OK) == 0) usleep(5000);
    return looked_up("127.0.0.1", port, hints, found);
}

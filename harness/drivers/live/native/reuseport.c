/* Preloaded (LD_PRELOAD) into processes that are not ours, in a network that others use, too.
 *
 * They share their ports with the other sockets of their user, and so with those by which the
 * controller keeps other users away (ports.py): that is asked for before each bind. And what they
 * send says which node they are, by a mark in each packet (callers.py). */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>

typedef int call(int, const struct sockaddr *, socklen_t);

static int mark;

__attribute__((constructor)) static void begin(void) {
    const char *given = getenv("WEAKLINK_MARK");
    mark = given ? atoi(given) : 0;
}

/* A pipe's end refuses both options: no matter. */

int bind(int fd, const struct sockaddr *address, socklen_t size) {
    int yes = 1;
    setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &yes, sizeof yes);
    return ((call *)dlsym(RTLD_NEXT, "bind"))(fd, address, size);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (mark) setsockopt(fd, IPPROTO_IP, IP_TOS, &mark, sizeof mark);
    return ((call *)dlsym(RTLD_NEXT, "connect"))(fd, address, size);
}

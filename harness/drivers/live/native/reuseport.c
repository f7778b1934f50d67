/* An LD_PRELOAD library for external programs that share the machine's network with other users.
 *
 * It sets SO_REUSEPORT before each bind, so that a program can share its ports with the sockets
 * that reserve them for the run (see port_reservation.py). It also marks outgoing packets with a
 * type-of-service value that identifies the node (see network/peer_identity.py). */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>

typedef int socket_call_fn(int, const struct sockaddr *, socklen_t);

static int node_mark;

__attribute__((constructor)) static void read_node_mark(void) {
    const char *value = getenv("WEAKLINK_MARK");
    node_mark = value ? atoi(value) : 0;
}

/* Errors from setsockopt are ignored, because not every kind of socket supports these options. */

int bind(int fd, const struct sockaddr *address, socklen_t size) {
    int enabled = 1;
    setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &enabled, sizeof enabled);
    return ((socket_call_fn *)dlsym(RTLD_NEXT, "bind"))(fd, address, size);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (node_mark) setsockopt(fd, IPPROTO_IP, IP_TOS, &node_mark, sizeof node_mark);
    return ((socket_call_fn *)dlsym(RTLD_NEXT, "connect"))(fd, address, size);
}

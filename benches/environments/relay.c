// A TCP relay on loopback that delays every byte, in both directions, by a fixed time.
//
//   relay DELAY_NS FIRST_PORT PORTS OFFSET
//
// For each of PORTS ports from FIRST_PORT, it listens on port + OFFSET and forwards to the port. The delay is constant,
// so one FIFO queue holds the data of all connections. Sends block, which suits servers that always read.
// Needs Linux 5.11 and glibc 2.35 for epoll_pwait2, whose timeout has nanosecond resolution.

#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { SOCKETS_MAX = 4096, EVENTS_MAX = 64, READ_BYTES = 1 << 16, QUEUE_BYTES_MAX = 64 << 20, SECOND = 1000000000 };

// Bytes in flight. An empty chunk is the end of its stream.
struct chunk {
    struct chunk *next;
    int64_t due;
    int source;
    size_t length;
    char bytes[];
};

// Indexed by file descriptor.
static struct {
    // The port that a listener forwards to; 0 for a connection.
    int target;
    int peer;
    bool has_ended;
} sockets[SOCKETS_MAX];

static struct chunk *head, *tail;
static size_t queued_bytes;
static int poller;

static int check(int result, const char *call) {
    if (result < 0) {
        perror(call);
        exit(1);
    }
    return result;
}

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND + time.tv_nsec;
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void watch(int fd, int target, int peer) {
    if (fd >= SOCKETS_MAX) {
        fprintf(stderr, "too many sockets: expected at most %d\n", SOCKETS_MAX);
        exit(1);
    }
    sockets[fd].target = target;
    sockets[fd].peer = peer;
    sockets[fd].has_ended = false;
    check(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)), "setsockopt");
    check(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = EPOLLIN, .data.fd = fd}), "epoll_ctl");
}

static void listen_on(int port, int target) {
    int fd = check(socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), "socket");
    struct sockaddr_in address = loopback(port);
    check(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)), "setsockopt");
    check(bind(fd, (struct sockaddr *)&address, sizeof address), "bind");
    check(listen(fd, SOMAXCONN), "listen");
    watch(fd, target, -1);
}

static void accept_from(int listener) {
    int client = accept(listener, NULL, NULL);
    if (client < 0) return;
    int server = check(socket(AF_INET, SOCK_STREAM, 0), "socket");
    struct sockaddr_in address = loopback(sockets[listener].target);
    if (connect(server, (struct sockaddr *)&address, sizeof address) < 0) {
        close(client);
        close(server);
        return;
    }
    watch(client, 0, server);
    watch(server, 0, client);
}

static void receive(int fd, int64_t due) {
    static char buffer[READ_BYTES];
    ssize_t received = recv(fd, buffer, sizeof buffer, MSG_DONTWAIT);
    if (received < 0 && errno == EAGAIN) return;
    size_t length = received > 0 ? (size_t)received : 0;
    if (length == 0) check(epoll_ctl(poller, EPOLL_CTL_DEL, fd, NULL), "epoll_ctl");
    struct chunk *chunk = malloc(sizeof *chunk + length);
    check(chunk ? 0 : -1, "malloc");
    *chunk = (struct chunk){.due = due, .source = fd, .length = length};
    memcpy(chunk->bytes, buffer, length);
    *(head ? &tail->next : &head) = chunk;
    tail = chunk;
    queued_bytes += length;
}

static void deliver_head(void) {
    struct chunk *chunk = head;
    int peer = sockets[chunk->source].peer;
    if (chunk->length > 0) {
        // If the send fails, the next read of the peer ends its stream.
        send(peer, chunk->bytes, chunk->length, MSG_NOSIGNAL);
    } else if (sockets[peer].has_ended) {
        close(peer);
        close(chunk->source);
    } else {
        sockets[chunk->source].has_ended = true;
        shutdown(peer, SHUT_WR);
    }
    head = chunk->next;
    queued_bytes -= chunk->length;
    free(chunk);
}

int main(int count, char **arguments) {
    if (count != 5) {
        fputs("usage: relay DELAY_NS FIRST_PORT PORTS OFFSET\n", stderr);
        return 2;
    }
    int64_t delay = atoll(arguments[1]);
    int first = atoi(arguments[2]), ports = atoi(arguments[3]), offset = atoi(arguments[4]);
    // A real network does not wait for a CPU. Without the privilege, the relay keeps its normal priority.
    setpriority(PRIO_PROCESS, 0, -20);
    check(prctl(PR_SET_TIMERSLACK, 1UL), "prctl");
    poller = check(epoll_create1(0), "epoll_create1");
    for (int port = first; port < first + ports; port++) listen_on(port + offset, port);
    for (;;) {
        while (head && head->due <= now()) deliver_head();
        int64_t left = head ? head->due - now() : 0;
        if (left < 0) continue;
        struct timespec timeout = {left / SECOND, left % SECOND};
        if (queued_bytes > QUEUE_BYTES_MAX) {
            nanosleep(&timeout, NULL);
            continue;
        }
        struct epoll_event events[EVENTS_MAX];
        int ready = epoll_pwait2(poller, events, EVENTS_MAX, head ? &timeout : NULL, NULL);
        if (ready < 0 && errno == EINTR) continue;
        check(ready, "epoll_pwait2");
        for (int i = 0; i < ready; i++) {
            int fd = events[i].data.fd;
            if (sockets[fd].target) {
                accept_from(fd);
            } else {
                receive(fd, now() + delay);
            }
        }
    }
}

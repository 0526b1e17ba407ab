/* hiredis. The program reconnects, and sends each command by itself. It does not act on the replies to SUBSCRIBE,
 * WATCH and MULTI, which Redis never rejects. ../outages.py describes the roles and their output.
 *
 *     hiredis-outage ROLE KEY HOST:PORT */
#include <hiredis/hiredis.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* After WATCH and MULTI, so that an outage is likely to begin or end there, and after an error. */
#define PAUSE_US 200000

/* Returns the type of the reply, or 0 once the connection is lost. */
static int run(redisContext *node, const char *format, ...) {
    if (node->err) return 0;
    va_list arguments;
    va_start(arguments, format);
    redisReply *reply = redisvCommand(node, format, arguments);
    va_end(arguments);
    int type = reply ? reply->type : 0;
    if (!reply || type == REDIS_REPLY_ERROR) fprintf(stderr, "%s: %s\n", format, reply ? reply->str : node->errstr);
    freeReplyObject(reply);
    return type;
}

static redisContext *open_connection(const char *host, int port) {
    for (;;) {
        redisContext *node = redisConnect(host, port);
        if (!node) exit(1);
        if (run(node, "AUTH %s %s", getenv("APP_USER"), getenv("APP_PASSWORD")) == REDIS_REPLY_STATUS) return node;
        redisFree(node);
        usleep(PAUSE_US);
    }
}

static void subscriber(redisContext *node, const char *key) {
    if (!run(node, "SUBSCRIBE %s", key)) return;
    for (redisReply *reply; redisGetReply(node, (void **)&reply) == REDIS_OK; freeReplyObject(reply)) {
        if (reply->type == REDIS_REPLY_ARRAY && reply->elements == 3) printf("received %s\n", reply->element[2]->str);
    }
}

static void pair(redisContext *node, const char *key, long number) {
    run(node, "MULTI");
    run(node, "SADD %s:first %ld", key, number);
    usleep(PAUSE_US);
    run(node, "SADD %s:second %ld", key, number);
    if (run(node, "EXEC") == REDIS_REPLY_ARRAY) printf("committed %ld\n", number);
}

static void conflict(redisContext *node, const char *key, long number) {
    run(node, "WATCH %s:watched", key);
    usleep(PAUSE_US);
    if (run(node, "INCR %s:watched", key) != REDIS_REPLY_INTEGER) return;
    run(node, "MULTI");
    run(node, "SADD %s:unguarded %ld", key, number);
    if (run(node, "EXEC") == REDIS_REPLY_NIL) printf("aborted %ld\n", number);
}

int main(int count, char **args) {
    char *port = count == 4 ? strrchr(args[3], ':') : NULL;
    if (!port || !getenv("APP_USER") || !getenv("APP_PASSWORD")) return 2;
    *port++ = 0;
    signal(SIGPIPE, SIG_IGN);
    setvbuf(stdout, NULL, _IOLBF, 0);
    puts("loaded");
    getchar();
    for (long number = 1;;) {
        redisContext *node = open_connection(args[3], atoi(port));
        if (!strcmp(args[1], "subscriber")) subscriber(node, args[2]);
        for (; !node->err; number++) {
            pair(node, args[2], number);
            conflict(node, args[2], number);
        }
        redisFree(node);
    }
}

/* hiredis: it says that a connection is lost, and connects again when it is told to.
 *
 *     hiredis WAY KEY HOST:PORT */
#include <hiredis/hiredis.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Between two numbers: many of these programs share a machine. */
#define PAUSE_US 10000

/* After a failure, the next command fails too. */
static void log_in(redisContext *node) {
    freeReplyObject(redisCommand(node, "AUTH %s %s", getenv("APP_USER"), getenv("APP_PASSWORD")));
}

/* One command, again after an error, over another connection. */
static long long run(redisContext *node, const char *command, const char *key, long number) {
    struct timeval patience = {5, 0};
    for (;;) {
        redisReply *reply = redisCommand(node, command, key, number);
        if (reply && reply->type == REDIS_REPLY_INTEGER) {
            long long value = reply->integer;
            freeReplyObject(reply);
            return value;
        }
        fprintf(stderr, "%s: %s\n", command, reply ? reply->str : node->errstr);
        if (reply) freeReplyObject(reply);
        do usleep(50000);
        while (redisReconnect(node) != REDIS_OK);
        redisSetTimeout(node, patience);
        log_in(node);
    }
}

int main(int count, char **args) {
    char *port = count == 4 ? strrchr(args[3], ':') : NULL;
    if (!port || strcmp(args[1], "one")) return 2;
    *port++ = 0;
    redisContext *node = redisConnect(args[3], atoi(port));
    if (!node || node->err) return 1;
    log_in(node);
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (long number = 1;; number++) {
        run(node, "SADD %s %ld", args[2], number);
        long long counted = run(node, "SCARD %s", args[2], 0);
        if (counted != number) {
            fprintf(stderr, "%ld were acknowledged, and %lld are read\n", number, counted);
            return 1;
        }
        printf("%ld\n", number);
        usleep(PAUSE_US);
    }
}

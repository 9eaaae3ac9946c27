// The tour of mod.rs with Apache's multi-threaded C client.

#include <semaphore.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <zookeeper.h>

#define CHECK(condition) ((condition) ? (void)0 : (fprintf(stderr, "line %d: %s\n", __LINE__, #condition), exit(1)))

static sem_t callbacks;
static char large[900000];

static void await_callbacks(int count) {
    struct timespec deadline = {.tv_sec = time(nullptr) + 25};
    while (count--) CHECK(sem_timedwait(&callbacks, &deadline) == 0);
}

static void on_event(zhandle_t *zk, int type, int state, const char *path, void *context) {
    if (type == ZOO_CHANGED_EVENT) sem_post(&callbacks);
}

static void on_stat(int code, const struct Stat *stat, const void *version) {
    CHECK(code == ZOK && stat->version == (intptr_t)version);
    sem_post(&callbacks);
}

static void on_data(int code, const char *data, int length, const struct Stat *stat, const void *version) {
    on_stat(code, stat, version);
}

static void on_large(int code, const char *data, int length, const struct Stat *stat, const void *version) {
    CHECK(code == ZOK && length == sizeof large && memcmp(data, large, sizeof large) == 0);
    on_stat(code, stat, version);
}

int main(int count, char **arguments) {
    // OpenSSL writes to the killed server's socket.
    signal(SIGPIPE, SIG_IGN);
    sem_init(&callbacks, 0, 0);
    memset(large, 7, sizeof large);
    zhandle_t *zk = strcmp(arguments[2], "tls") == 0
        ? zookeeper_init_ssl(arguments[1], "ca.pem,client.crt,client.key,none", on_event, 30000, nullptr, nullptr, 0)
        : zookeeper_init(arguments[1], on_event, 30000, nullptr, nullptr, 0);
    CHECK(zk != nullptr);
    for (intptr_t version = 0; version < 20; version++) {
        CHECK(zoo_aget(zk, "/watched", 1, on_data, (void *)version) == ZOK);
        await_callbacks(1);
        CHECK(zoo_aset(zk, "/watched", "", 0, version, on_stat, (void *)(version + 1)) == ZOK);
        await_callbacks(2);
    }

    for (intptr_t version = 1; version <= 200; version++) {
        CHECK(zoo_aset(zk, "/pipelined", "", 0, version - 1, on_stat, (void *)version) == ZOK);
        CHECK(zoo_aget(zk, "/pipelined", 0, on_data, (void *)version) == ZOK);
    }
    await_callbacks(400);

    for (int index = 0; index < 5; index++) CHECK(zoo_aget(zk, "/large", 0, on_large, nullptr) == ZOK);
    await_callbacks(5);

    CHECK(zoo_exists(zk, "/watched", 1, nullptr) == ZOK);
    CHECK(zoo_create(zk, "/ready", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL, nullptr, 0) == ZOK);
    CHECK(fopen("ready", "w") != nullptr);
    await_callbacks(1);
    CHECK(zoo_delete(zk, "/ready", 0) == ZOK);
    return 0;
}

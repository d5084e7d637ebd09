// device FILE SIZE_MIB LATENCY_US IOPS MIB_PER_S
//
// Models a cloud's block storage as a FUSE file in memory, which is mounted over FILE. Reads and writes share
// a budget of operations and a budget of bytes, which they get in their order of arrival. A request completes
// one latency after both budgets allow it, so the latencies of concurrent requests overlap.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <math.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { OPERATION_BYTES_MAX = 256 << 10, PENDING_MAX = 4096 };

// An idle volume saves up its budgets for this long.
static const double BURST_S = 0.1;

struct budget {
    double per_second;
    double spent_until;
};

// A read or write whose reply is not due yet.
struct pending {
    double due;
    uint64_t request_id;
    uint64_t offset;
    uint32_t size;
    bool is_read;
};

static int fuse;
static char *contents;
static uint64_t size_bytes;
static double latency_s;
static struct budget operations, bytes;

// A ring buffer, ordered by due time.
static struct pending queue[PENDING_MAX];
static uint64_t queue_first, queue_end;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Returns the time at which the budget allows this amount.
static double spend(struct budget *budget, double amount) {
    budget->spent_until = fmax(budget->spent_until, now() - BURST_S) + amount / budget->per_second;
    return budget->spent_until;
}

static void reply(uint64_t request_id, int error, void *body, size_t size) {
    struct fuse_out_header header = {.len = sizeof header + size, .error = -error, .unique = request_id};
    struct iovec parts[] = {{&header, sizeof header}, {body, size}};
    // ENOENT means that the request was aborted.
    if (writev(fuse, parts, 2) < 0 && errno != ENOENT) err(1, "cannot reply");
}

static void enqueue(uint64_t request_id, uint64_t offset, uint32_t size, bool is_read) {
    if (queue_end - queue_first == PENDING_MAX) errx(1, "too many pending requests");
    double allowed = fmax(spend(&operations, 1), spend(&bytes, size));
    double due = fmax(now(), allowed) + latency_s;
    queue[queue_end++ % PENDING_MAX] = (struct pending){due, request_id, offset, size, is_read};
}

// Sends the replies that are due. Returns the seconds until the next one, or 1 if none is pending.
static double complete_due(void) {
    for (; queue_first < queue_end; queue_first++) {
        struct pending *next = &queue[queue_first % PENDING_MAX];
        double remaining_s = next->due - now();
        if (remaining_s > 0) return remaining_s;
        if (next->is_read) {
            reply(next->request_id, 0, contents + next->offset, next->size);
        } else {
            struct fuse_write_out out = {.size = next->size};
            reply(next->request_id, 0, &out, sizeof out);
        }
    }
    return 1;
}

static void handle(const struct fuse_in_header *header) {
    const void *body = header + 1;
    switch (header->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = 7,
            .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = 1024,
            .congestion_threshold = 1024,
            .max_write = OPERATION_BYTES_MAX,
            .max_pages = 256,
        };
        reply(header->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR: {
        struct fuse_attr_out out = {
            .attr_valid = 86400,
            .attr = {.ino = 1, .size = size_bytes, .mode = S_IFREG | 0600, .nlink = 1},
        };
        reply(header->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_OPEN: {
        struct fuse_open_out out = {0};
        reply(header->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_READ: {
        const struct fuse_read_in *in = body;
        enqueue(header->unique, in->offset, in->size, true);
        break;
    }
    case FUSE_WRITE: {
        const struct fuse_write_in *in = body;
        memcpy(contents + in->offset, in + 1, in->size);
        enqueue(header->unique, in->offset, in->size, false);
        break;
    }
    case FUSE_FORGET:
    case FUSE_INTERRUPT:
        // These have no reply.
        break;
    default:
        reply(header->unique, ENOSYS, NULL, 0);
    }
}

// Returns when the file has been unmounted.
static void serve(void) {
    static _Alignas(struct fuse_in_header) char request[OPERATION_BYTES_MAX + FUSE_MIN_READ_BUFFER];
    for (;;) {
        double wait_s = complete_due();
        if (read(fuse, request, sizeof request) >= 0) {
            handle((const void *)request);
        } else if (errno == ENODEV) {
            return;
        } else {
            struct pollfd readable = {.fd = fuse, .events = POLLIN};
            struct timespec timeout = {.tv_sec = wait_s, .tv_nsec = fmod(wait_s, 1) * 1e9};
            ppoll(&readable, 1, &timeout, NULL);
        }
    }
}

int main(int argc, char **argv) {
    if (argc != 6) errx(2, "usage: device FILE SIZE_MIB LATENCY_US IOPS MIB_PER_S");
    size_bytes = atoll(argv[2]) << 20;
    latency_s = atof(argv[3]) / 1e6;
    operations.per_second = atof(argv[4]);
    bytes.per_second = atof(argv[5]) * (1 << 20);

    contents = mmap(NULL, size_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (contents == MAP_FAILED) err(1, "cannot allocate the volume");
    // Both only make the timing more exact, so they may fail.
    madvise(contents, size_bytes, MADV_HUGEPAGE);
    prctl(PR_SET_TIMERSLACK, 1);

    fuse = open("/dev/fuse", O_RDWR | O_NONBLOCK);
    if (fuse < 0) err(1, "cannot open /dev/fuse");
    char options[100];
    snprintf(options, sizeof options, "fd=%d,rootmode=%o,user_id=0,group_id=0", fuse, S_IFREG);
    if (mount("volume", argv[1], "fuse", 0, options) < 0) err(1, "cannot mount %s", argv[1]);
    // The caller continues once the file is mounted.
    if (daemon(false, true) < 0) err(1, "cannot fork");
    // On a virtual machine, the first use of a page can take so long that the model would fall behind its bandwidth.
    if (madvise(contents, size_bytes, MADV_POPULATE_WRITE) < 0) err(1, "cannot allocate the volume");
    serve();
}

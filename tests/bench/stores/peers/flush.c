// Runs a program, and replaces every fsync and fdatasync of it and its children by a pause.
//
//     flush MICROSECONDS PROGRAM [ARGUMENT...]
//
// A seccomp filter passes those two calls to the threads of this process. LD_PRELOAD would miss etcd,
// which uses no libc for them. This is C because the workspace forbids unsafe Rust. Needs Linux 5.0.

#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CONCURRENT_FLUSHES = 16 };

static int listener, microseconds;

static void *answer_flushes(void *unused) {
    // Some kernels would wake every receiving thread for each call.
    static pthread_mutex_t receiving = PTHREAD_MUTEX_INITIALIZER;
    for (;;) {
        struct seccomp_notif call = {0};
        pthread_mutex_lock(&receiving);
        int failed = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call);
        pthread_mutex_unlock(&receiving);
        if (!failed) {
            usleep(microseconds);
            struct seccomp_notif_resp success = {.id = call.id};
            failed = ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
        }
        // ENOENT means that a signal has interrupted the caller.
        if (failed && errno != ENOENT && errno != EINTR) err(1, "cannot answer a flush");
    }
    return unused;
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: flush MICROSECONDS PROGRAM [ARGUMENT...]");
    microseconds = atoi(arguments[1]);

    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) err(1, "cannot set no_new_privs");
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) err(1, "cannot install a seccomp filter");

    pid_t child = fork();
    if (child == 0) execv(arguments[2], arguments + 2);
    if (child <= 0) err(1, "cannot start %s", arguments[2]);

    for (int started = 0; started < CONCURRENT_FLUSHES; started++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, answer_flushes, NULL)) errx(1, "cannot start a thread");
    }
    int status;
    if (waitpid(child, &status, 0) < 0) err(1, "cannot wait for %s", arguments[2]);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

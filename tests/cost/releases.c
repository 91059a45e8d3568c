/* Counts how often each thread releases the GIL. Loaded by LD_PRELOAD.
 *
 * CPython signals one condition variable when it drops the GIL, and another when it takes it,
 * whichever code asks for that: the interpreter, an extension module or ctypes. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>

static __thread long signals;

int pthread_cond_signal(pthread_cond_t *condition) {
    static int (*original)(pthread_cond_t *);
    /* Where glibc has two versions of the function, dlsym may return the obsolete one. */
    if (!original) original = dlvsym(RTLD_NEXT, "pthread_cond_signal", "GLIBC_2.3.2");
    if (!original) original = dlsym(RTLD_NEXT, "pthread_cond_signal");
    signals++;
    return original(condition);
}

/* Of the calling thread. */
long gil_releases(void) { return signals / 2; }

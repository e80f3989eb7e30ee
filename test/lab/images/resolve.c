/* resolve NAME [COUNT]: looks NAME up with the C library's getaddrinfo, as applications do, and prints one address a line.
 * With COUNT it looks NAME up that often and prints only the median latency in microseconds. A failed look-up gives status 1. */
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>

static struct addrinfo *look_up(const char *name) {
  struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
  int error = getaddrinfo(name, NULL, &hints, &found);
  if (error == 0) return found;
  fprintf(stderr, "%s: %s\n", name, gai_strerror(error));
  exit(1);
}

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static int ascending(const void *a, const void *b) {
  long long left = *(const long long *)a, right = *(const long long *)b;
  return (left > right) - (left < right);
}

int main(int argc, char **argv) {
  int count = argc == 3 ? atoi(argv[2]) : 0;
  if (argc != 2 && count < 1) {
    fputs("usage: resolve NAME [COUNT]\n", stderr);
    return 2;
  }
  if (argc == 2) {
    for (struct addrinfo *one = look_up(argv[1]); one; one = one->ai_next) {
      char address[64];
      if (getnameinfo(one->ai_addr, one->ai_addrlen, address, sizeof address, NULL, 0, NI_NUMERICHOST) == 0) puts(address);
    }
    return 0;
  }
  long long *latencies = calloc(count, sizeof *latencies);
  for (int i = 0; i < count; i++) {
    long long start = now_ns();
    freeaddrinfo(look_up(argv[1]));
    latencies[i] = now_ns() - start;
  }
  qsort(latencies, count, sizeof *latencies, ascending);
  printf("%lld\n", latencies[count / 2] / 1000);
  return 0;
}

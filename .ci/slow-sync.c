// A library for LD_PRELOAD that makes every fdatasync take 100 ms longer in a node with the bug `answers-before-durable`.
// The searches for other bugs need many operations, so their nodes keep a fast disk.

#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
  const char *bug = getenv("TRELLIS_SEEDED_BUG");
  if (bug && strcmp(bug, "answers-before-durable") == 0) usleep(100 * 1000);
  return (int)syscall(SYS_fdatasync, file);
}

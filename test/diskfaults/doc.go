// Package diskfaults tests the scenarios of docs/reference/reliability.md that need a simulated disk:
// power loss, torn writes, I/O errors, bit flips, misplaced data, full disks and interrupted snapshot
// installations. Whole members run in the test's process, on the disks of package inprocess.
//
// `go test` runs a sample of each sweep, and -short runs a smaller sample of four sweeps.
// HOLDFAST_FULL=1 selects the full sweeps. Run each of those in its own process, because only the exit
// of the process frees a storage engine that has failed.
//
// HOLDFAST_SEED selects the workloads and the faults. A sweep ends at its first failure, and prints a
// command that repeats the failed case. The members run in real time, so a fault that depends on the
// order of their goroutines may need several runs.
package diskfaults

// Package scorecard tests the scenarios of docs/reference/reliability.md that need a simulated disk:
// power loss, torn writes, I/O errors, bit flips, misplaced data, full disks and interrupted snapshot
// installations. Whole members run in the test's process, on a file system in memory. The other
// scenarios belong to the suites that the page names. Each test reports its figures through package
// record.
//
// `go test` runs small samples, and `make test-scorecard` runs the full size. These environment
// variables change a run:
//
//   - SCORECARD=full selects the full size.
//   - SCORECARD_PART=0.1 runs a tenth of each sample that can be divided.
//   - SCORECARD_TIME limits the full-size repair tests, by default to ten minutes.
//   - SCORECARD_SEED repeats the random choices of a run.
//   - SCORECARD_DEBUG=1 adds debug messages to the members' logs.
package scorecard

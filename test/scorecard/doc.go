// Package scorecard has one test for each row of the reliability scorecard in docs/reference/reliability.md. Each records a figure.
//
// Job: break things under real members, and count. The files storage_*_test.go break disks: whole members of internal/server/node,
// in this process, on a memory file system that crashes, fails, fills up and forgets. Not its job: power loss, partitions and
// kills of real processes, which are other programs under test.
//
// Each row has a short setting, which `go test` runs, and a full one, SCORECARD=full, which `make test-scorecard` runs;
// SCORECARD_SEED repeats a run, SCORECARD_PART=0.1 asks for a tenth
// of the full setting where that can be divided; the figures say how much was done.
package scorecard

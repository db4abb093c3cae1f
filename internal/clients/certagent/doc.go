// Package certagent keeps certificates on a host fresh, for programs that only read files.
//
// Job: keep track of the cluster, for all programs on hosts (Tracker); renew the certificate in a directory that `holdfast ca issue` has written; refresh what is trusted; copy the files to where a program wants
// them, with owner and mode; run the command by which the program reads them again; metrics. Not its job: what may be renewed (authority), the
// requests (adminapi), flags and signals (cmd).
//
// Invariants: a file is replaced in one step and is on disk before that. A certificate is requested only if it can be written. While the cluster
// does not answer, everything stays as it is. Whatever a crash has interrupted is finished at the next start.
//
// Lock order: none. Key schema: none.
package certagent

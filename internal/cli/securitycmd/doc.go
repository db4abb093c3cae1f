// Package securitycmd implements the commands for encryption at rest, the audit log and the
// inspection of data directories: seal, kms, audit and debug.
package securitycmd

// Package pkicmd implements the commands for CAs, certificates and credentials: ca, cert,
// credential and rotate. The export of a CA has the format of a backup, so ca export and ca import
// build on package backupcmd.
package pkicmd

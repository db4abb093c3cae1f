// Package pkicmd implements the commands for CAs, certificates and credentials: ca, cert,
// credential and rotate. A CA export uses the backup file format, so ca export and ca import depend
// on package backupcmd.
package pkicmd

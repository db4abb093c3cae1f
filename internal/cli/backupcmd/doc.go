// Package backupcmd implements backup, restore and import. A restore for the systemd service builds
// on package clustercmd.
package backupcmd

// Package toolcmd implements bench, doctor and demo. The demo builds on package clustercmd to run a
// member.
package toolcmd

// Package toolcmd implements the commands bench, doctor and demo. The demo uses package clustercmd
// to run a member.
package toolcmd

// Package toolcmd implements the commands that inspect or evaluate a deployment: ui serves the web
// console, bench measures throughput and latency, doctor checks security settings, and demo starts a
// trial cluster. The demo uses package clustercmd to run a member.
package toolcmd

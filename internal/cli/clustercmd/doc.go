// Package clustercmd implements the commands that run and operate a cluster: server, etcd, status,
// member, token, join, upgrade, read-only, context, ctl, and the standby commands.
package clustercmd

// Package etcdflags converts an etcd configuration (flags, ETCD_* environment variables or a
// configuration file) to a config.Config.
//
// It supports all flags of etcd 3.7.5. A single table assigns each flag a class: honoured, or
// ignored with a message. Messages that clients, systemd units and test suites depend on use etcd's
// wording. Package config validates the resulting configuration, and package node uses it.
//
// No flag is silently ignored. A configuration file overrides all flags and environment variables.
// Setting both a flag and its variable is an error. The syntax is that of Go's flag package: -x and
// --x are equivalent, and a boolean flag needs no value.
package etcdflags

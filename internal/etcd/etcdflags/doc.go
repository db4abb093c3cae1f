// Package etcdflags converts the configuration of an etcd (flags, ETCD_* variables, a configuration file) to a config.Config.
//
// Job: all flags of etcd 3.7.3. One table has a class for every name: honoured, ignored with a message, or refused with a message. Messages
// that clients, units and test suites know have etcd's texts. Not its job: validating the configuration (package config) and using it
// (package node).
//
// Invariants: no flag is ignored without a message. A configuration file replaces flags and variables. A flag and its variable together are
// an error. The syntax is that of Go's flags: -x and --x mean the same, and --bool needs no value.
package etcdflags

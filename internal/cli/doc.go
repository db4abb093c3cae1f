// Package cli assembles the command line of holdfast: the command tree, the help, shell
// completions and man pages. The commands are in the packages below it, one for each family, and
// what they share is in package cmdutil. Linked as etcd, consul or etcdctl, the binary behaves as
// `holdfast etcd`, `holdfast consul` or etcdctl.
//
// A new command goes into the package of its family. A new top-level command also needs a line in
// root.go.
//
// Invariants: an error is printed once, with a hint if there is one. The exit code is 0 for
// success, 1 for failure and 2 for wrong usage. A command fails if its standard output could not be
// written.
package cli

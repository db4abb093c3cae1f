// Package cli assembles the holdfast command line: the command tree, help, shell completions and
// man pages. Each family of commands is implemented in a subpackage, and their shared code is in
// package cmdutil. When the binary is invoked as etcd, consul or etcdctl, it behaves like `holdfast
// etcd`, `holdfast consul` or etcdctl.
//
// To add a command, put it in the package of its family. A new top-level command must also be
// registered in root.go.
//
// An error is printed exactly once, followed by its hint if it has one. The exit code is 0 for
// success, 1 for failure and 2 for a usage error. A command fails if it cannot write to standard
// output.
package cli

// Package consulcmd implements `holdfast consul`. Its subcommands keep Consul's flag syntax, output
// and exit codes, so they use package flag instead of cobra.
package consulcmd

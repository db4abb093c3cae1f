// Package consulcmd implements `holdfast consul`. The subcommands preserve Consul's flag syntax,
// output and exit codes, so they use package flag instead of cobra.
package consulcmd

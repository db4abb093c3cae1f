// Package cmdutil contains the code that the command families share: connection and output flags,
// errors and exit codes, prompts, progress reports, and helpers that write files and secrets
// safely. The package defines no commands other than the empty root command.
package cmdutil

// Package cmdutil contains the code that the command families share: connection and output flags,
// errors and exit codes, prompts, progress reports, and helpers that write files and secrets
// safely. It defines no command except the empty root command.
package cmdutil

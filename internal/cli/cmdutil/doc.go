// Package cmdutil contains what the command families share: the connection and output flags, errors
// and exit codes, prompts, progress reports, and the safe writing of files and secrets. It defines
// no command except the empty root.
package cmdutil

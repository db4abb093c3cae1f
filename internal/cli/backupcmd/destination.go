package backupcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

var errNoDestination = errors.New("invalid backup destination")

// checkDestination returns a usage error with a suggestion if arg is a mistyped URL. Every command
// that takes a backup destination calls checkDestination.
func checkDestination(arg string) error {
	if err := blobstore.CheckDestination(arg); err != nil {
		return cmdutil.UsageError(fmt.Errorf("%w: %s", errNoDestination, fault.From(err).Hint))
	}
	return nil
}

// guesses maps subcommand names that users know from other tools to the equivalent Holdfast
// command. The first matching row wins.
type guesses []struct{ command, words string }

var backupGuesses = guesses{
	{"holdfast backup list", "ls ll show all history catalog browse find search get view files snapshots"},
	{"holdfast backup status", "info state stat stats describe details health progress last latest log logs watch"},
	{"holdfast backup verify FROM", "check test validate inspect"},
	{"holdfast backup prune DEST", "delete del remove rm clean cleanup clear purge expire forget gc"},
	{"holdfast backup schedule none", "none off stop disable cancel pause end abort unschedule"},
	{"holdfast backup schedule TO", "on enable resume auto cron config configure set setup settings policy retention keep"},
	{"holdfast backup recovery create", "init code key keys"},
	{"holdfast rotate backup", "rotate"},
	{"holdfast restore FROM", "restore recover load import"},
	{"holdfast backup create DIRECTORY/", "create new now run start save take make add do to export full incremental push upload download sync s3"},
	{"holdfast backup --help", "help version"},
}

var scheduleGuesses = guesses{
	{"holdfast backup schedule none", "off stop disable disabled cancel pause suspend end delete del remove rm clear unset reset noen non no never false null 0"},
	{"holdfast backup status", "status show list ls get info describe view check state"},
	{"holdfast backup schedule TO --every DURATION", "hourly daily nightly weekly monthly every"},
	{"holdfast backup schedule TO", "on enable resume start create add set update edit change now run -"},
	{"holdfast backup schedule --help", "help"},
}

// find returns the command for a guessed word, or "" if there is no match.
func (g guesses) find(word string) string {
	for _, row := range g {
		if slices.Contains(strings.Fields(row.words), strings.ToLower(word)) {
			return row.command
		}
	}
	return ""
}

func guessError(cmd *cobra.Command, word, meant string) error {
	return cmdutil.UsageError(fmt.Errorf("unknown command %q for %q: did you mean %s? For a path of that name, write %s",
		word, cmd.CommandPath(), meant, shell.Quote("./"+word)))
}

func isDirectory(cmd *cobra.Command, path string) bool {
	info, err := blobstore.Stat(cmd.Context(), path)
	return err == nil && info.IsDir()
}

// checkBackupDestination checks the argument of `holdfast backup create`. It rejects a word that
// was probably meant as a command, such as "now", and accepts any other word as a file name.
func checkBackupDestination(cmd *cobra.Command, arg string) error {
	if err := checkDestination(arg); err != nil {
		return err
	}
	if strings.ContainsAny(arg, "/.") || isDirectory(cmd, arg) {
		return nil
	}
	if meant := backupGuesses.find(arg); meant != "" {
		return guessError(cmd, arg, "`"+meant+"`")
	}
	return nil
}

// checkScheduleDestination checks the argument of `holdfast backup schedule`.
func checkScheduleDestination(cmd *cobra.Command, arg string) error {
	if err := checkDestination(arg); err != nil {
		return err
	}
	if meant := scheduleGuesses.find(arg); meant != "" {
		return guessError(cmd, arg, "`"+meant+"`")
	}
	return nil
}

// checkScheduleMove checks an argument that would replace the destination of a schedule. A mistyped
// subcommand would redirect all backups, so a bare word must name an existing directory.
func checkScheduleMove(cmd *cobra.Command, arg string) error {
	if !strings.Contains(arg, "/") && !isDirectory(cmd, arg) {
		return guessError(cmd, arg, "`holdfast backup status` or `holdfast backup schedule none`")
	}
	return nil
}

package cmdutil

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// AddOutputFlag defines -o and --output, and wraps cmd.RunE to reject values that are not in
// formats. The first format is the default. If no formats are given, formats defaults to text and
// json.
func AddOutputFlag(cmd *cobra.Command, output *string, formats ...string) {
	if len(formats) == 0 {
		formats = []string{"text", "json"}
	}
	usage := formats[len(formats)-1]
	if len(formats) > 1 {
		usage = strings.Join(formats[:len(formats)-1], ", ") + " or " + usage
	}
	cmd.Flags().StringVarP(output, "output", "o", formats[0], usage)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !slices.Contains(formats, *output) {
			return UsageError(fmt.Errorf("--output %q: expected %s", *output, usage))
		}
		return run(cmd, args)
	}
}

// AddResultFlag is like AddOutputFlag, for commands that read the format through WantsJSON or
// PrintResult.
func AddResultFlag(cmd *cobra.Command, formats ...string) {
	AddOutputFlag(cmd, new(string), formats...)
}

// WantsJSON reports whether the output format of cmd is json.
func WantsJSON(cmd *cobra.Command) bool {
	f := cmd.Flags().Lookup("output")
	return f != nil && f.Value.String() == "json"
}

// PrintResult prints the result of a command: v if the output format is json, otherwise the
// formatted text.
func PrintResult(cmd *cobra.Command, v any, format string, args ...any) error {
	if WantsJSON(cmd) {
		return PrintJSON(cmd.OutOrStdout(), v)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format, args...)
	return err
}

// PrintIfJSON prints v if the output format is json. PrintIfJSON is intended for commands that have
// already written their text to Notes.
func PrintIfJSON(cmd *cobra.Command, v any) error { return PrintResult(cmd, v, "") }

// Notes returns the writer for text that accompanies the result: standard error if the result is
// JSON, otherwise standard output.
func Notes(cmd *cobra.Command) io.Writer {
	if WantsJSON(cmd) {
		return cmd.ErrOrStderr()
	}
	return cmd.OutOrStdout()
}

// PrintJSON prints v as indented JSON. All commands use PrintJSON for JSON output.
func PrintJSON(w io.Writer, v any) error {
	enc := JSONLines(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// JSONLines returns the encoder for a stream of results, which prints one value per line.
func JSONLines(w io.Writer) *json.Encoder {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc
}

// JSONText returns the text that PrintJSON prints.
func JSONText(v any) (string, error) {
	var b strings.Builder
	err := PrintJSON(&b, v)
	return b.String(), err
}

package cmdutil

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// AddOutputFlag defines -o and --output, and makes cmd.RunE refuse other values than formats. The
// first format is the default.
func AddOutputFlag(cmd *cobra.Command, output *string, formats ...string) {
	cmd.Flags().StringVarP(output, "output", "o", formats[0], strings.Join(formats, ", "))
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !slices.Contains(formats, *output) {
			return UsageError(fmt.Errorf("--output %q: %s", *output, strings.Join(formats, ", ")))
		}
		return run(cmd, args)
	}
}

// CheckOutput returns a usage error unless the value of --output is text or json.
func CheckOutput(output string) error {
	if output != "text" && output != "json" {
		return UsageError(fmt.Errorf("--output %q: text or json", output))
	}
	return nil
}

// PrintJSON prints v as indented JSON. Every command prints its JSON result with it.
func PrintJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// JSONText returns the text that printJSON prints.
func JSONText(v any) (string, error) {
	var b strings.Builder
	err := PrintJSON(&b, v)
	return b.String(), err
}

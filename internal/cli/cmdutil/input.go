package cmdutil

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// StandardInput is the name of standard input in messages.
const StandardInput = "standard input"

// ReadInput returns the exact bytes of a file, or of stdin for "-".
func ReadInput(stdin io.Reader, file string, limit int64) ([]byte, error) {
	if file == "-" {
		return userfile.Read(stdin, StandardInput, limit)
	}
	return userfile.ReadFile(file, limit)
}

// ReadText is like ReadInput, but decodes the content as text.
func ReadText(stdin io.Reader, file string, limit int64) ([]byte, error) {
	if file == "-" {
		return userfile.ReadTextFrom(stdin, StandardInput, limit)
	}
	return userfile.ReadText(file, limit)
}

// Names of the flags whose values are local paths or network addresses, across all commands.
var (
	pathFlags = strings.Fields(`ca cacert cert chain checkpoint client-ca client-cert client-key clients code-file config crl csr
		data-dir dir encryption-provider-config identity issued join-file key keys new-key origin password-file policy proof
		recovery-file root rules serving set since token-file truststore wal-dir`)
	addressFlags = strings.Fields(`advertise-host crl-url endpoints from host issuer-url listen metrics ocsp-url peer-urls peers
		pki-url resolver url`)
)

// checkInput runs before every command. checkInput expands ~ in flags and arguments that are paths,
// and rejects IP addresses with leading zeros.
func checkInput(cmd *cobra.Command, args []string) (err error) {
	if err := checkFlagAliases(cmd.Flags()); err != nil {
		return err
	}
	if changesInSteps(cmd) {
		surviveBrokenPipe()
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if AliasedFlag(f) != "" { // the aliased flag is visited too
			return
		}
		if flagErr := checkFlag(cmd, f); flagErr != nil {
			err = errors.Join(err, UsageError(fmt.Errorf("--%s: %w", f.Name, flagErr)))
		}
	})
	if strings.Contains(cmd.Use, "DIR") || strings.Contains(cmd.Use, "FILE") || cmd.Use == "etcd [FROM]" {
		for i := range args {
			err = errors.Join(err, ExpandPaths(cmd, &args[i]))
		}
	}
	return err
}

func checkFlag(cmd *cobra.Command, f *pflag.Flag) error {
	given := []string{f.Value.String()}
	list, isList := f.Value.(pflag.SliceValue)
	if isList {
		given = list.GetSlice()
	}
	if slices.Contains(addressFlags, f.Name) {
		return userfile.CheckHost(strings.Join(given, ","))
	}
	values := slices.Clone(given)
	for i := range values {
		var err error
		switch {
		case f.Name == "seal-kek":
			c := config.Config{Seal: config.Seal{KEK: values[i]}}
			err = ExpandConfig(cmd, &c)
			values[i] = c.Seal.KEK
		case slices.Contains(pathFlags, f.Name):
			err = ExpandPaths(cmd, &values[i])
		}
		if err != nil {
			return err
		}
	}
	switch {
	case slices.Equal(values, given):
		return nil
	case isList:
		return list.Replace(values)
	}
	return f.Value.Set(values[0])
}

// ExpandPaths expands ~ in paths, and prints a warning for each path in which ~ is not expanded.
func ExpandPaths(cmd *cobra.Command, paths ...*string) error {
	for _, p := range paths {
		path, warning, err := userfile.Path(*p)
		if err != nil {
			return err
		}
		if *p = path; warning != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
		}
	}
	return nil
}

// ExpandConfig is like ExpandPaths for all paths in c.
func ExpandConfig(cmd *cobra.Command, c *config.Config) error {
	return c.EachPath(func(path *string) error { return ExpandPaths(cmd, path) })
}

// byteSize is a flag value such as 256 or 4KiB.
type byteSize int

// SizeVar defines a flag for a size in bytes that also accepts units, such as 4KiB.
func SizeVar(f *pflag.FlagSet, p *int, name string, value int, usage string) {
	*p = value
	f.Var((*byteSize)(p), name, usage)
}

// Set implements pflag.Value.
func (s *byteSize) Set(text string) error {
	n, err := userfile.ParseSize(text)
	if err == nil && (n < 0 || n > math.MaxInt32) {
		err = errors.New("expected a size of at least 0 and less than 2GiB")
	}
	if err == nil {
		*s = byteSize(n)
	}
	return err
}

// String implements pflag.Value.
func (s *byteSize) String() string { return strconv.Itoa(int(*s)) }

// Type implements pflag.Value.
func (*byteSize) Type() string { return "size" }

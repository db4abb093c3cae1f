package consulconf

import (
	"bytes"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/go-sockaddr/template"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Result is a parsed configuration.
type Result struct {
	Config   *config.Config
	Warnings []string // in the order in which to log them
	// Scratch is the temporary directory of a -dev agent, which is removed on exit. It is empty
	// without -dev.
	Scratch string
}

// Options describe the environment in which Parse runs.
type Options struct {
	Stderr   io.Writer
	ReadFile func(string) ([]byte, error)
	ReadDir  func(string) ([]fs.DirEntry, error)
	// Getenv returns an environment variable. If Getenv is nil, the environment is treated as
	// empty.
	Getenv func(string) string
	// LookPath finds an installed program. If LookPath is nil, no program is installed.
	LookPath func(string) (string, error)
	// DefaultHost returns the address of this host on its default route.
	DefaultHost func() (host string, ok bool)
	// Template evaluates a go-sockaddr template and returns the addresses.
	Template func(string) (string, error)
	// Format is the format of all files, json or hcl. If Format is empty, the file extension
	// determines the format.
	Format string
	// AllowPlaintext is the equivalent of the -insecure-allow-plaintext flag for ParseFiles.
	AllowPlaintext bool
	// Identity is the equivalent of the -identity flag for ParseFiles.
	Identity string
	// Scratch is the temporary directory for an agent with -dev.
	Scratch string
	// Image adds the settings that the entry point of Consul's container image adds. It requires
	// Getenv.
	Image bool
}

// System returns the Options for the current process. The caller must set DefaultHost.
func System() Options {
	return Options{
		Stderr: os.Stderr, ReadFile: userfile.ReadConfig, ReadDir: os.ReadDir, Template: template.Parse, Getenv: os.Getenv, LookPath: exec.LookPath,
		Scratch: filepath.Join(os.TempDir(), "holdfast-dev-"+rand.Text()),
	}
}

// Parse parses the arguments of `consul agent`. It reads the named files in order, then the values
// of -hcl, and then the other flags.
func Parse(args []string, o Options) (*Result, error) {
	r := newReader()
	var paths, fragments []string
	later := []func() error{func() error { return r.imageFlags(o) }}
	set := flag.NewFlagSet("agent", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.Usage = func() {}
	set.Func("config-file", "", func(text string) error { paths = append(paths, text); return nil })
	set.Func("config-dir", "", func(text string) error { paths = append(paths, text); return nil })
	set.Func("hcl", "", func(text string) error { fragments = append(fragments, text); return nil })
	set.Func("config-format", "", func(text string) error { o.Format = text; return nil })
	for _, f := range flags() {
		switch {
		case f.set == nil:
		case f.on:
			set.BoolFunc(f.name, f.what, func(text string) error { later = append(later, func() error { return f.set(r, text) }); return nil })
		default:
			set.Func(f.name, f.what, func(text string) error { later = append(later, func() error { return f.set(r, text) }); return nil })
		}
	}
	if err := set.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			fmt.Fprint(o.Stderr, Help())
		}
		return nil, err
	}
	if set.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", set.Arg(0))
	}
	if err := r.imageFiles(o); err != nil {
		return nil, err
	}
	if err := r.paths(paths, o); err != nil {
		return nil, err
	}
	for _, text := range fragments {
		if err := r.file("-hcl", "hcl", []byte(text)); err != nil {
			return nil, err
		}
	}
	for _, f := range later {
		if err := f(); err != nil {
			return nil, err
		}
	}
	return r.result(o)
}

// ParseFiles is like Parse but reads only files and directories. It is used by `consul validate`.
func ParseFiles(paths []string, o Options) (*Result, error) {
	r := newReader()
	r.settings.allowPlaintext, r.settings.identity = o.AllowPlaintext, o.Identity
	if err := r.paths(paths, o); err != nil {
		return nil, err
	}
	return r.result(o)
}

// result builds the configuration from the settings read so far.
func (r *reader) result(o Options) (*Result, error) {
	s := r.settings
	for _, key := range []struct {
		name      string
		addresses []string
	}{{"retry_join", s.retryJoin}, {"recursors", s.recursors}} {
		if err := userfile.CheckHost(strings.Join(key.addresses, ",")); err != nil {
			return nil, r.locate(fmt.Errorf("%s: %w", key.name, err))
		}
	}
	result, err := r.finish(o)
	if err != nil {
		return nil, r.locate(err)
	}
	literal, err := result.Config.ExpandPaths()
	if err != nil {
		return nil, err
	}
	result.Warnings = append(result.Warnings, literal...)
	return result, nil
}

// paths reads the named files and directories. Files in a directory are read in alphabetical order.
func (r *reader) paths(names []string, o Options) error {
	if o.Format != "" && o.Format != "json" && o.Format != "hcl" {
		return fmt.Errorf("-config-format %s: expected json or hcl", o.Format)
	}
	for _, name := range names {
		name, literal, err := userfile.Path(name)
		if err != nil {
			return err
		}
		if literal != "" {
			r.warn("", literal)
		}
		entries, err := o.ReadDir(name)
		if err != nil {
			if err := r.read(name, o); err != nil {
				return err
			}
			continue
		}
		for _, e := range entries {
			ext := filepath.Ext(e.Name())
			if e.IsDir() {
				continue
			}
			if ext != ".json" && ext != ".hcl" && o.Format == "" {
				r.skipped = append(r.skipped, filepath.Join(name, e.Name()))
				continue
			}
			if strings.HasPrefix(e.Name(), ".") {
				r.skipHidden(filepath.Join(name, e.Name()), o)
				continue
			}
			if err := r.read(filepath.Join(name, e.Name()), o); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *reader) read(name string, o Options) error {
	data, err := o.ReadFile(name)
	if err != nil {
		return err
	}
	if data, err = userfile.Text(data); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	format := o.Format
	switch {
	case bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")): // HCL never starts with a brace, so this is JSON regardless of the file name
		format = "json"
	case format == "" && filepath.Ext(name) != ".json":
		format = "hcl"
	}
	return r.file(name, format, data)
}

// Help returns the help text with all flags.
func Help() string {
	var b strings.Builder
	b.WriteString("Usage: holdfast consul agent [flags]\n\nRun a Consul-compatible agent. It accepts Consul's flags and configuration keys;\ndocs/compat/consul-config.md lists every key.\n\n")
	for _, f := range describedFlags() {
		fmt.Fprintf(&b, "  -%s\n      %s\n", f.name, f.what)
	}
	return b.String()
}

// describedFlags returns all flags, sorted by name. A flag without help text gets its key's
// description.
func describedFlags() []flagSpec {
	all, keys := flags(), newReader().keys
	for i, f := range all {
		k, ok := keys[f.key]
		if !ok {
			k = keys[strings.SplitN(f.key, ".", 2)[0]+".*"]
		}
		if f.what == "" {
			all[i].what = k.what
			if k.class == ignored || k.class == refused {
				all[i].what = k.class.word() + ": " + k.what
			}
		}
	}
	slices.SortFunc(all, func(a, b flagSpec) int { return strings.Compare(a.name, b.name) })
	return all
}

package cmdutil

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Stdout is the path that selects standard output. A container often has neither a durable file system
// nor a program with which to fetch a file.
const Stdout = "-"

// printable is the annotation of the path flags that accept Stdout.
const printable = "printable"

// AcceptStdout marks a path flag whose command handles Stdout itself.
func AcceptStdout(cmd *cobra.Command, flag string) {
	cmd.Flags().Lookup(flag).Usage += "; - prints it"
	_ = cmd.Flags().SetAnnotation(flag, printable, nil) // the flag exists
}

// DivertReport sends the further output of cmd to standard error, and returns standard output, which
// is then free for a file's content.
func DivertReport(cmd *cobra.Command) (stdout io.Writer) {
	stdout = cmd.OutOrStdout()
	cmd.SetOut(cmd.ErrOrStderr())
	return stdout
}

// PrintableFile lets a path flag of cmd be Stdout. The file is printed after the command has succeeded,
// so the flag must not name a key that a running cluster depends on.
func PrintableFile(cmd *cobra.Command, flag string) { printAfterward(cmd, flag, &Printer{}) }

// PrintablePublicFile is like PrintableFile for a file without a secret, such as a certificate or a CRL.
func PrintablePublicFile(cmd *cobra.Command, flag string) {
	printAfterward(cmd, flag, &Printer{Public: true})
}

// PrintableTree is like PrintableFile for a directory, which is printed as a tar archive.
func PrintableTree(cmd *cobra.Command, flag string) {
	printAfterward(cmd, flag, &Printer{Directory: true})
}

// PrintableDirectory is like PrintableTree for a directory without subdirectories. It adds the flag
// --secret.
func PrintableDirectory(cmd *cobra.Command, flag string) {
	p := &Printer{Directory: true}
	cmd.Flags().StringVar(&p.Secret, "secret", "", SecretUsage)
	printAfterward(cmd, flag, p)
}

// SecretUsage describes the flag --secret.
const SecretUsage = "print the files as a Kubernetes Secret with this `name`, instead of writing them"

func printAfterward(cmd *cobra.Command, flag string, p *Printer) {
	AcceptStdout(cmd, flag)
	run, f := cmd.RunE, cmd.Flags().Lookup(flag)
	if p.Directory {
		f.Usage += " as a tar archive"
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var other string
		cmd.Flags().Visit(func(o *pflag.Flag) {
			if _, ok := o.Annotations[printable]; ok && o != f && o.Value.String() == Stdout {
				other = o.Name
			}
		})
		switch {
		case f.Value.String() == Stdout && other != "":
			return UsageError(fmt.Errorf("only one of --%s and --%s can be -", other, flag))
		case p.Secret != "" && f.Changed && f.Value.String() != Stdout:
			return UsageError(fmt.Errorf("--secret prints the files; omit --%s", flag))
		case p.Secret == "" && f.Value.String() != Stdout:
			return run(cmd, args)
		}

		p.Out, p.Report = cmd.OutOrStdout(), cmd.ErrOrStderr()
		p.JSON = WantsJSON(cmd)
		return p.Run(cmd.Context(), func(path string, report io.Writer) error {
			cmd.SetOut(report)
			cmd.SetErr(report)
			if err := f.Value.Set(path); err != nil {
				return err
			}
			return run(cmd, args)
		})
	}
}

// Printer prints the files of a command instead of keeping them.
type Printer struct {
	Out, Report io.Writer
	Directory   bool
	Public      bool   // the file has no secret, so other users may read the output
	JSON        bool   // the report is JSON
	Secret      string // the name of a Kubernetes Secret for the directory; empty selects a tar archive
}

var secretName = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$`)

// Run calls write with a private temporary path, and prints what write has stored there. The report
// of write goes to p.Report.
func (p Printer) Run(ctx context.Context, write func(path string, report io.Writer) error) error {
	switch f, isFile := OutputFile(p.Out); {
	case p.Secret != "" && !secretName.MatchString(p.Secret):
		return UsageError(errors.New("the name of a Secret consists of lowercase letters, digits, hyphens and dots"))
	case IsNullDevice(p.Out), p.Directory && p.Secret == "" && isFile && IsTerminal(f):
		return WithHint(errors.New("standard output cannot receive the files; nothing was changed"), "redirect it to a file or a pipe, and omit -t from `kubectl exec`")
	}
	if !p.Public { // This comes first, so that no key is issued in vain.
		if err := MakePrivate(p.Out); err != nil {
			return err
		}
	}

	dir, err := os.MkdirTemp("/dev/shm", "holdfast") // keeps private keys off the disk
	if err != nil {
		if dir, err = os.MkdirTemp("", "holdfast"); err != nil {
			return err
		}
	}
	defer os.RemoveAll(dir)
	path, name := filepath.Join(dir, "out"), "standard output"
	if p.Directory {
		name = "DIR"
	}
	if err := write(path, renamingWriter{p.Report, path, name}); err != nil {
		return err
	}
	text, err := p.encode(path)
	if err == nil {
		err = deliver(ctx, p.Out, string(text))
	}
	if err != nil {
		return WithHint(fmt.Errorf("the command has succeeded, but its files could not be printed: %w", err), "discard its output, including any recovery code. Fix the output destination, and run the command again")
	}
	if p.Directory && !p.JSON {
		fmt.Fprintln(p.Report, "note: the files were printed. DIR is where you unpack or mount them, and paths in them are relative to DIR.")
	}
	return nil
}

// renamingWriter replaces a temporary path in a report. It has no buffer, because a report can contain
// a secret whose delivery the command checks.
type renamingWriter struct {
	w          io.Writer
	path, name string
}

// Write implements io.Writer.
func (r renamingWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(r.w, strings.ReplaceAll(string(p), r.path, r.name)); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (p Printer) encode(path string) ([]byte, error) {
	const unlimited = 1 << 40
	if !p.Directory {
		return userfile.ReadFile(path, unlimited)
	}
	var names []string
	if err := fs.WalkDir(os.DirFS(path), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	}); err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w, files := tar.NewWriter(&archive), map[string][]byte{}
	for _, name := range names {
		data, err := userfile.ReadFile(filepath.Join(path, name), unlimited)
		if err != nil {
			return nil, err
		}
		data = bytes.ReplaceAll(data, []byte(path+string(filepath.Separator)), nil) // the paths in the file env become relative
		files[name] = data
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(data)), ModTime: Now(), Uid: os.Getuid(), Gid: os.Getgid()}); err != nil {
			return nil, err
		}
		if _, err := w.Write(data); err != nil {
			return nil, err
		}
	}
	if p.Secret != "" {
		text, err := JSONText(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": map[string]string{"name": p.Secret}, "data": files})
		return []byte(text), err
	}
	err := w.Close()
	return archive.Bytes(), err
}

// AddPatchFlag adds --patch to a command that can print one key of the Helm chart's Secret.
func AddPatchFlag(cmd *cobra.Command, patch *bool, key string) {
	cmd.Flags().BoolVar(patch, "patch", false, "with -, print a file for \"kubectl patch secret --patch-file\" that sets the key "+key)
}

// KeyText returns text, or if patch is set, a patch that changes only the given key of a Secret.
func KeyText(patch bool, key, text string) string {
	if !patch {
		return text
	}
	encoded, _ := json.Marshal(map[string]any{"data": map[string][]byte{key: []byte(text)}}) // it cannot fail
	return string(encoded) + "\n"
}

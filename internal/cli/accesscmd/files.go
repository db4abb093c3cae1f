package accesscmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const envFile = hostcert.EnvFile

func (a *adder) path(name string) string { return filepath.Join(a.dir, name) }

// has reports whether a file in the directory has content. It deletes an empty file, which remains
// if an earlier run was killed.
func (a *adder) has(name string) (bool, error) {
	info, err := os.Lstat(a.path(name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case info.Mode().IsRegular() && info.Size() == 0:
		return false, os.Remove(a.path(name))
	}
	return true, nil
}

// reserve creates empty files in the directory, so that no credential is created that cannot be
// saved.
func (a *adder) reserve(names ...string) (*cmdutil.PendingFiles, error) {
	for _, name := range names {
		if _, err := a.has(name); err != nil {
			return nil, err
		}
	}
	return cmdutil.CreateFiles(a.dir, true, 0o600, names...)
}

// writeEnv writes the environment file. If it exists, only the addresses are updated.
func (a *adder) writeEnv(env environment) error {
	if exists, err := a.has(envFile); err != nil {
		return err
	} else if exists {
		changed, edited, err := hostcert.UpdateEnv(a.path(envFile), a.addresses())
		if changed {
			a.result.Written = append(a.result.Written, envFile)
		}
		if len(edited) > 0 && a.request.Password == "" { // an etcd user's file has the endpoints of the command
			a.note("%s keeps its own value of %s; to use the cluster's current addresses, delete that file and run the command again", a.path(envFile), strings.Join(edited, " and "))
		}
		return err
	}
	file, err := a.reserve(envFile)
	if err != nil {
		return err
	}
	defer file.Discard()
	a.result.Written = append(a.result.Written, envFile)
	return file.Write(a.envText(env))
}

func (a *adder) addresses() hostcert.Addresses {
	return hostcert.Addresses{Endpoints: a.result.Endpoints, Consul: a.result.Consul}
}

// envText returns the content of a new environment file.
func (a *adder) envText(env environment) []byte {
	text, _, _ := a.addresses().Apply(string(env.text(a.request.Name)))
	return []byte(text)
}

// loadEnvStep returns the step that loads the environment file into a shell.
func (a *adder) loadEnvStep() string {
	path := a.path(envFile)
	if !strings.ContainsRune(path, filepath.Separator) { // the shell would search PATH
		path = "./" + path
	}
	return "set the variables for the clients: . " + shell.Quote(path)
}

// environment is a list of variables and their values.
type environment [][2]string

// text returns a file that both a shell and systemd's EnvironmentFile read. systemd ignores the
// last line, because that line is not an assignment.
func (e environment) text(name string) []byte {
	b, names := fmt.Appendf(nil, "%s%s. Adjust the paths if you move this directory.\n", hostcert.EnvHeading, name), ""
	for _, v := range e {
		b, names = fmt.Appendf(b, "%s=%s\n", v[0], shell.Quote(v[1])), names+" "+v[0]
	}
	return fmt.Appendf(b, "export%s\n", names)
}

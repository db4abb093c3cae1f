package cmdutil

import (
	"fmt"
	"io"
	"os"

	"holdfast.dev/holdfast/internal/base/contexts"
)

// ContextDirs returns the directories that commands search for client contexts, starting with the
// user's own. For root, the result also includes the directory of the packaged service, unless
// XDG_CONFIG_HOME is set.
func ContextDirs() (dirs []string) {
	if own, err := contexts.UserDir(); err == nil {
		dirs = append(dirs, own)
	}
	if os.Geteuid() == 0 && os.Getenv("XDG_CONFIG_HOME") == "" {
		dirs = append(dirs, contexts.ServiceDir)
	}
	return dirs
}

// VisibleContexts loads the contexts of the first directory that has any.
func VisibleContexts(dirs []string) (f contexts.File, err error) {
	for _, dir := range dirs {
		if f, err = contexts.Load(dir); err != nil || len(f.Contexts) > 0 {
			return f, err
		}
	}
	return f, nil
}

// CurrentContext loads the client context with the given name. An empty name selects the current
// context. A user without contexts gets an unnamed context for the admin socket of the packaged
// service, if that socket exists.
func CurrentContext(name string) (contexts.Context, error) {
	f, err := VisibleContexts(ContextDirs())
	if err != nil {
		return contexts.Context{}, err
	}
	if name == "" && len(f.Contexts) == 0 && (os.Geteuid() != 0 || os.Getenv("XDG_CONFIG_HOME") == "") {
		if _, err := os.Lstat(contexts.ServiceSocket); err == nil {
			return contexts.Context{Endpoints: []string{contexts.SocketScheme + contexts.ServiceSocket}}, nil
		}
	}
	return f.Get(name)
}

// PrintContextSwitch tells the user how to select the new cluster after a restore or a failover, if
// the current context still belongs to the cluster with the ID previous.
func PrintContextSwitch(w io.Writer, previous string) {
	if c, err := CurrentContext(""); err == nil && c.Name == previous {
		fmt.Fprintln(w, "the current context still points to the previous cluster. When the new member is running, "+
			"find its context with `holdfast context list` and select it with `holdfast context use NAME`")
	}
}

// ExplainServiceContext replaces the error of a failed context change with an explanation and a
// hint if the context belongs to the service. Root must not write the service's context file,
// because the file would become unreadable by the service.
func ExplainServiceContext(err error, name string, dirs []string) error {
	if len(dirs) < 2 {
		return err
	}
	if own, loadErr := contexts.Load(dirs[0]); loadErr != nil || len(own.Contexts) > 0 {
		return err
	}
	f, loadErr := contexts.Load(dirs[1])
	if loadErr != nil {
		return err
	}
	c, getErr := f.Get(name)
	if getErr != nil {
		return err
	}
	return WithHint(fmt.Errorf("context %s belongs to the service and can only be changed by the service user", c.Name), "run the command as that user: runuser -u holdfast -- env HOME=/var/lib/holdfast holdfast context …")
}

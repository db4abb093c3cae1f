package cmdutil

import (
	"fmt"
	"os"

	"holdfast.dev/holdfast/internal/base/contexts"
)

// ContextDirs returns the directories that commands search for client contexts, the user's own first. Root also has those of the service
// that the packages install, unless XDG_CONFIG_HOME names the only place.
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

// CurrentContext loads a client context of the user; an empty name is the current one.
func CurrentContext(name string) (contexts.Context, error) {
	f, err := VisibleContexts(ContextDirs())
	if err != nil {
		return contexts.Context{}, err
	}
	return f.Get(name)
}

// ExplainServiceContext adds what to do to the error of a change if the context is the service's. A file that root writes there could not be read by the
// service.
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
	return WithHint(fmt.Errorf("context %s belongs to the service: only its user can change it", c.Name), "runuser -u holdfast -- env HOME=/var/lib/holdfast holdfast context …")
}

package accesscmd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// A new password is stored in pendingFile before it is sent, so that an interrupted run can
// continue with it. The file is renamed once the user has the password.
const (
	passwordFile = "password"
	pendingFile  = "password.pending"
)

// addUser adds an etcd user and its role to a cluster of `holdfast etcd`.
func (a *adder) addUser() (err error) {
	if a.ttl != 0 {
		return cmdutil.UsageError(errors.New("--ttl applies to certificates, and `holdfast etcd` has no CA; omit it"))
	}
	if a.dir == "" {
		err = a.send()
	} else {
		err = a.addWithPassword()
	}
	if err != nil {
		return err
	}
	if a.noPassword {
		a.next = append(a.next, "connect with a client certificate whose common name is "+a.request.Name+"; the members need --client-cert-auth")
	}
	if !a.result.AuthEnabled {
		fmt.Fprintln(a.cmd.ErrOrStderr(), unenforced)
		a.next = append(a.next, "when every client has a user, enforce the permissions: etcdctl user add root && etcdctl auth enable")
	}
	return nil
}

func (a *adder) addWithPassword() (err error) {
	if a.request.Existing, err = a.has(passwordFile); err != nil {
		return err
	}
	file, created := passwordFile, false
	if !a.request.Existing {
		file = pendingFile
		if created, err = a.createPassword(); err != nil {
			return err
		}
	}
	if a.request.Password, err = userfile.ReadSecret(a.path(file)); err != nil {
		return err
	}
	if a.request.Password == "" { // the user would get no password
		return fmt.Errorf("%s contains no password", a.path(file))
	}
	if err := a.send(); err != nil {
		if created && isRefusal(err) {
			a.discardPassword()
		}
		return err
	}
	if !a.result.PasswordMatches {
		if !a.request.Adopt {
			return errors.New("another command has changed the user's password")
		}
		a.discardPassword()
		a.dir = ""
		a.note("the user keeps its existing credentials, so no files were written")
		return nil
	}
	if !a.request.Existing {
		if err := errors.Join(os.Rename(a.path(pendingFile), a.path(passwordFile)), atomicfile.SyncParent(a.path(passwordFile))); err != nil {
			return err
		}
		a.result.Written = []string{passwordFile}
	}
	env, err := a.passwordEnv()
	if err != nil {
		return err
	}
	a.next = append(a.next, a.loadEnvStep())
	return a.writeEnv(env)
}

// createPassword writes a new password to pendingFile, unless an earlier run has left one.
func (a *adder) createPassword() (created bool, err error) {
	if exists, err := a.has(envFile); err != nil || exists {
		if err == nil {
			err = fmt.Errorf("%s exists and %w", a.path(envFile), cmdutil.ErrFileExists)
		}
		return false, err
	}
	if exists, err := a.has(pendingFile); err != nil || exists {
		return false, err
	}
	file, err := a.reserve(pendingFile)
	if err != nil {
		return false, err
	}
	defer file.Discard()
	return true, file.Write([]byte(rand.Text() + "\n"))
}

// discardPassword deletes a password that no user has, and the directory if it is then empty.
func (a *adder) discardPassword() {
	if os.Remove(a.path(pendingFile)) == nil {
		os.Remove(a.dir)
	}
}

// isRefusal reports whether a member rejected the request before it could create the user.
func isRefusal(err error) bool {
	var f *fault.Error
	return errors.As(err, &f) && (f.Kind == fault.Denied || f.Kind == fault.Invalid || f.Kind == fault.Conflict || f.Kind == fault.NotFound)
}

func (a *adder) passwordEnv() (environment, error) {
	own, err := a.target.Resolve()
	if err != nil {
		return nil, err
	}
	env := environment{{"ETCDCTL_ENDPOINTS", strings.Join(own.Endpoints, ",")}, {"ETCDCTL_USER", a.request.Name}, {"ETCDCTL_PASSWORD", a.request.Password}}
	if own.CAFile == "" || !strings.HasPrefix(own.Endpoints[0], "https://") {
		return env, nil
	}
	if a.target.CertFile != "" {
		a.note("if the members require a client certificate, add ETCDCTL_CERT and ETCDCTL_KEY to %s", a.path(envFile))
	}
	ca, err := filepath.Abs(own.CAFile)
	return append(env, [2]string{"ETCDCTL_CACERT", ca}), err
}

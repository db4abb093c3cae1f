package kmsapi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
)

// ErrSocketInUse is returned if another process is listening on the socket.
var ErrSocketInUse = fault.New(fault.Conflict, "another process is already listening on the socket")

// ParseSocket converts a KMS plugin endpoint to an address for package net. The syntax is the same
// as in an EncryptionConfiguration: unix:///PATH, or unix:///@NAME for a socket in the Linux
// abstract namespace.
func ParseSocket(endpoint string) (address string, err error) {
	rest, ok := strings.CutPrefix(endpoint, "unix://")
	if !ok || rest == "" {
		return "", fmt.Errorf("%q: expected unix:///PATH or unix:///@NAME", endpoint)
	}
	if name, ok := strings.CutPrefix(rest, "/@"); ok {
		rest = "@" + name
	}
	if rest == "@" || rest == "/" || rest[0] != '/' && rest[0] != '@' {
		return "", fmt.Errorf("%q: expected unix:///PATH or unix:///@NAME", endpoint)
	}
	return rest, nil
}

// Listen creates the socket and its directory. Only the socket's owner can connect. Listen replaces
// a stale socket file, but no other kind of file. Abstract sockets have no permissions, so a
// listener on an abstract socket accepts connections only from root and the current user.
func Listen(ctx context.Context, address string) (net.Listener, error) {
	var config net.ListenConfig
	if address[0] == '@' {
		l, err := config.Listen(ctx, "unix", address)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", address, inUse(err))
		}
		return &sameUserListener{Listener: l}, nil
	}
	if err := os.MkdirAll(filepath.Dir(address), 0o755); err != nil { // /run is empty after a reboot
		return nil, fmt.Errorf("cannot create a socket in %s: %w", filepath.Dir(address), rootCause(err))
	}
	if err := clearStale(ctx, address); err != nil {
		return nil, err
	}
	// Create the socket under another name, restrict its permissions, and then rename it, so that
	// other users can never connect.
	own := fmt.Sprintf("%s.%d", address, os.Getpid())
	if err := os.Remove(own); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := config.Listen(ctx, "unix", own)
	if err != nil {
		return nil, fmt.Errorf("cannot create a socket in %s: %w", filepath.Dir(address), rootCause(err))
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	if err := errors.Join(os.Chmod(own, 0o600), os.Rename(own, address)); err != nil {
		return nil, errors.Join(err, l.Close(), os.Remove(own))
	}
	return &pathListener{Listener: l, path: address}, nil
}

// rootCause returns the underlying system error, which omits the socket's temporary name.
func rootCause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}

// inUse converts an "address already in use" error to ErrSocketInUse.
func inUse(err error) error {
	if strings.Contains(err.Error(), "address already in use") {
		return ErrSocketInUse
	}
	return err
}

// clearStale returns an error unless path does not exist or is a stale socket file.
func clearStale(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return fault.New(fault.Conflict, "the path exists and is not a socket").WithHint("%s was left unchanged; remove the file or specify a different path", path)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", path)
	if err == nil {
		return errors.Join(ErrSocketInUse.WithHint("%s is in use by another `holdfast kms` or KMS plugin; stop that process first", path), conn.Close())
	}
	if !strings.Contains(err.Error(), "connection refused") {
		return fmt.Errorf("cannot determine whether another process is listening on %s: %w", path, err)
	}
	return nil // the rename will replace the stale socket
}

// pathListener removes its socket file when it is closed, unless another process has replaced the
// file.
type pathListener struct {
	net.Listener
	path string
}

// Close implements net.Listener.
func (l *pathListener) Close() error {
	err := l.Listener.Close()
	var d net.Dialer
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if conn, dialErr := d.DialContext(ctx, "unix", l.path); dialErr == nil {
		return errors.Join(err, conn.Close()) // the file belongs to another process now
	}
	if rmErr := os.Remove(l.path); rmErr != nil && !errors.Is(rmErr, fs.ErrNotExist) {
		return errors.Join(err, rmErr)
	}
	return err
}

// sameUserListener accepts only connections from root and from the user of this process.
type sameUserListener struct{ net.Listener }

// Accept implements net.Listener.
func (l *sameUserListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if peer, err := authn.PeerOf(conn); err == nil && peer.IsOwnUser() {
			return conn, nil
		}
		conn.Close()
	}
}

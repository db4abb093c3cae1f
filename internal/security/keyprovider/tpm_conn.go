package keyprovider

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/google/go-tpm/tpm2"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	tpmHeaderSize  = 10
	maxTPMResponse = 4096
	// flushGrace is the time after the deadline in which an operation can still flush its handles.
	flushGrace = 5 * time.Second

	hintTPMAccess = "add the user that runs Holdfast to the group tss; a systemd unit needs SupplementaryGroups=tss, PrivateDevices=no and DeviceAllow=/dev/tpmrm0 rw"
)

// tpmTurns maps the path of a TPM to a channel that serializes its use. A TPM has room for as few
// as three objects, and several providers in one process may name the same TPM.
var tpmTurns = new(sync.Map)

// tpmConn is an open TPM. It implements the transport of go-tpm.
type tpmConn struct {
	ctx     context.Context
	device  io.ReadWriteCloser
	handles []tpm2.TPMHandle // flushed after each operation
	broken  error            // After an I/O error, responses may no longer match commands.
}

// useTPM runs an operation with exclusive use of the TPM in this process, and flushes its handles.
func useTPM(ctx context.Context, path string, operation func(*tpmConn) error) error {
	entry, _ := tpmTurns.LoadOrStore(path, make(chan struct{}, 1))
	turn := entry.(chan struct{})
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	device, err := openTPM(ctx, path)
	if err != nil {
		return err
	}
	defer device.Close()
	c := &tpmConn{ctx: ctx, device: device}
	for range 3 {
		err = operation(c)
		c.flush()
		if errors.Is(err, tpm2.TPMRCObjectMemory) || errors.Is(err, tpm2.TPMRCSessionMemory) {
			c.flushAbandoned()
		} else if !errors.Is(err, tpm2.TPMRCPCRChanged) { // Any PCR was extended during the session.
			break
		}
	}
	switch {
	case err == nil || errors.As(err, new(*fault.Error)):
		return err
	case errors.Is(err, tpm2.TPMRCInitialize):
		return unavailable("check the TPM's firmware settings; start swtpm with --flags not-need-init,startup-clear", "the TPM has not been started: %v", err)
	case errors.Is(err, tpm2.TPMRCHierarchy):
		return unavailable("enable the TPM's storage hierarchy in the firmware", "the storage hierarchy is disabled: %v", err)
	}
	return unavailable("check that the device is a working TPM 2.0, and read the kernel's log", "a TPM command failed: %v", err)
}

func openTPM(ctx context.Context, path string) (io.ReadWriteCloser, error) {
	device, err := openDeviceOrSocket(ctx, path)
	switch {
	case err == nil:
		return device, nil
	case errors.Is(err, fs.ErrPermission):
		return nil, unavailable(hintTPMAccess, "cannot open the TPM: %v", err)
	case errors.Is(err, fs.ErrNotExist):
		return nil, unavailable("enable the TPM in the firmware, or start swtpm; if the device exists on the host, the unit's PrivateDevices=yes or a container hides it", "cannot open the TPM: %v", err)
	case errors.Is(err, syscall.EBUSY):
		return nil, unavailable("use /dev/tpmrm0, which several programs can share", "cannot open the TPM: %v", err)
	}
	return nil, unavailable("specify a TPM device such as /dev/tpmrm0, or the socket of a running swtpm", "cannot open the TPM: %v", err)
}

func openDeviceOrSocket(ctx context.Context, path string) (io.ReadWriteCloser, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case info.Mode()&fs.ModeSocket != 0:
		conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
		if deadline, ok := ctx.Deadline(); ok && err == nil {
			_ = conn.SetDeadline(deadline.Add(flushGrace)) // It fails only on a closed connection.
		}
		return conn, err
	case info.Mode()&fs.ModeCharDevice == 0 || !strings.Contains(filepath.Base(path), "tpm"):
		// Writing a command to a mistyped path would overwrite a file or control another device.
		return nil, errors.New(path + " is neither a TPM device nor a socket")
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	// Fd switches the file to blocking mode. In nonblocking mode, Linux reports the end of the file
	// until the response is ready.
	f.Fd()
	return f, nil
}

// Send sends a command, and repeats it for as long as the TPM asks for that.
func (c *tpmConn) Send(command []byte) ([]byte, error) {
	for pause := 10 * time.Millisecond; c.broken == nil; pause = min(2*pause, time.Second) {
		if err := c.ctx.Err(); err != nil {
			return nil, err
		}
		if _, c.broken = c.device.Write(command); c.broken != nil {
			break
		}
		response, code, err := readTPMResponse(c.device)
		if c.broken = err; err != nil {
			break
		}
		if !slices.Contains([]tpm2.TPMRC{tpm2.TPMRCRetry, tpm2.TPMRCYielded, tpm2.TPMRCTesting, tpm2.TPMRCNVRate}, code) {
			return response, nil
		}
		wait.For(c.ctx, pause)
	}
	return nil, c.broken
}

// readTPMResponse reads one response. The first read has room for the whole response, because older
// kernels discard the rest after a partial read.
func readTPMResponse(r io.Reader) ([]byte, tpm2.TPMRC, error) {
	response := make([]byte, maxTPMResponse)
	n, err := io.ReadAtLeast(r, response, tpmHeaderSize)
	if err != nil {
		return nil, 0, err
	}
	size := binary.BigEndian.Uint32(response[2:])
	if size < uint32(n) || size > maxTPMResponse {
		return nil, 0, errors.New("the response has an invalid length")
	}
	if _, err := io.ReadFull(r, response[n:size]); err != nil {
		return nil, 0, err
	}
	return response[:size], tpm2.TPMRC(binary.BigEndian.Uint32(response[6:])), nil
}

func (c *tpmConn) track(handle tpm2.TPMHandle) { c.handles = append(c.handles, handle) }

// flush unloads the tracked handles, even if the operation was canceled. A handle that cannot be
// flushed is left to flushAbandoned.
func (c *tpmConn) flush() {
	ctx := c.ctx
	var cancel context.CancelFunc
	c.ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), flushGrace)
	defer cancel()
	for _, handle := range slices.Backward(c.handles) {
		_, _ = tpm2.FlushContext{FlushHandle: handle}.Execute(c)
	}
	c.ctx, c.handles = ctx, nil
}

// flushAbandoned unloads all transient objects and loaded sessions from a TPM that is full. Without
// a resource manager, the handles of a killed process remain until the next boot. Such a TPM serves
// one connection at a time, so the handles belong to programs that have disconnected.
func (c *tpmConn) flushAbandoned() {
	for _, kind := range []tpm2.TPMHT{tpm2.TPMHTTransient, tpm2.TPMHTHMACSession} {
		r, err := tpm2.GetCapability{Capability: tpm2.TPMCapHandles, Property: uint32(kind) << 24, PropertyCount: 64}.Execute(c)
		if err != nil {
			continue
		}
		if list, err := r.CapabilityData.Data.Handles(); err == nil {
			c.handles = append(c.handles, list.Handle...)
		}
	}
	c.flush()
}

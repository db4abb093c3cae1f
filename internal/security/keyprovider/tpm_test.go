package keyprovider

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-tpm/tpm2"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func wantNoHandles(t *testing.T, device *providertest.TPM) {
	t.Helper()
	check(t, useTPM(t.Context(), device.Socket(), func(c *tpmConn) error {
		for _, first := range []uint32{0x80000000, 0x02000000} {
			r, err := tpm2.GetCapability{Capability: tpm2.TPMCapHandles, Property: first, PropertyCount: 64}.Execute(c)
			check(t, err)
			if list, err := r.CapabilityData.Data.Handles(); err != nil || len(list.Handle) > 0 {
				t.Errorf("handles are still loaded: %x, %v", list, err)
			}
		}
		return nil
	}))
}

func TestTPM(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	device := providertest.StartTPM(t)
	p, wrapped := testContract(t, device, device.Pause, device.Resume)
	wantNoHandles(t, device)

	e, err := parseEnvelope(seal.WrapTPM, wrapped)
	check(t, err)
	modified := bytes.Clone(wrapped)
	modified[len(e.header)-1] ^= 1
	wantError(t, unwrap(t, p, modified), seal.ErrCorrupt, "rejected the stored object")
	wantNoHandles(t, device)

	// A killed process leaves its objects or its sessions behind.
	for _, objects := range []bool{true, false} {
		check(t, useTPM(t.Context(), device.Socket(), func(c *tpmConn) error {
			var err error
			for err == nil {
				if objects {
					_, err = createSRK(c)
				} else {
					_, _, err = tpm2.PolicySession(c, tpm2.TPMAlgSHA256, nonceSize)
				}
			}
			if c.handles = nil; !errors.Is(err, tpm2.TPMRCObjectMemory) && !errors.Is(err, tpm2.TPMRCSessionMemory) {
				t.Errorf("the TPM is not full: %v", err)
			}
			return nil
		}))
		check(t, unwrap(t, p, wrapped))
		wantNoHandles(t, device)
	}

	ctx, cancel := context.WithCancel(t.Context())
	if err := useTPM(ctx, device.Socket(), func(c *tpmConn) error {
		_, err := createSRK(c)
		check(t, err)
		cancel()
		_, err = createSRK(c)
		return err
	}); err == nil {
		t.Error("a command was sent after the cancellation")
	}
	cancel()
	wantNoHandles(t, device)

	check(t, useTPM(t.Context(), device.Socket(), func(c *tpmConn) error {
		_, err := tpm2.HierarchyChangeAuth{AuthHandle: tpm2.TPMRHOwner, NewAuth: tpm2.TPM2BAuth{Buffer: []byte("owner")}}.Execute(c)
		return err
	}))
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, "owner password")
	check(t, useTPM(t.Context(), device.Socket(), func(c *tpmConn) error {
		_, err := tpm2.Clear{AuthHandle: tpm2.AuthHandle{Handle: tpm2.TPMRHLockout, Auth: tpm2.PasswordAuth(nil)}}.Execute(c)
		return err
	}))
	wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, "has been cleared")
}

func TestTPMPCRs(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	device := providertest.StartTPM(t)
	extend := func(pcr tpm2.TPMHandle) {
		check(t, useTPM(t.Context(), device.Socket(), func(c *tpmConn) error {
			_, err := tpm2.PCRExtend{
				PCRHandle: tpm2.AuthHandle{Handle: pcr, Auth: tpm2.PasswordAuth(nil)},
				Digests:   tpm2.TPMLDigestValues{Digests: []tpm2.TPMTHA{{HashAlg: tpm2.TPMAlgSHA256, Digest: make([]byte, 32)}}},
			}.Execute(c)
			return err
		}))
	}
	free, bound := open(t, device.Location()), open(t, device.Location()+"?pcrs=7,11")
	extend(11)
	unbound, wrapped := wrap(t, free), wrap(t, bound)
	wantCurrent(t, bound, wrapped, true)
	wantCurrent(t, bound, unbound, false)
	wantError(t, unwrap(t, bound, unbound), seal.ErrWrongKEK, "the location selects [7,11]")
	wantError(t, unwrap(t, free, wrapped), seal.ErrWrongKEK, "the location selects []")
	extend(8)
	check(t, unwrap(t, bound, wrapped))
	extend(7)
	wantError(t, unwrap(t, bound, wrapped), seal.ErrWrongKEK, "bound to PCRs 7,11")
	check(t, unwrap(t, free, unbound))

	// The TPM enforces the binding, even if the stored list of PCRs is removed.
	e, err := parseEnvelope(seal.WrapTPM, wrapped)
	check(t, err)
	e.blob = append([]byte{0}, e.blob[2:]...)
	if _, err := (tpm{path: device.Socket()}).decrypt(t.Context(), e.blob); err == nil || !strings.Contains(err.Error(), "TPM_RC_AUTH_UNAVAILABLE") {
		t.Errorf("unsealing without the policy returned %v", err)
	}
	wantNoHandles(t, device)

	device.Stop()
	device.Start()
	extend(11)
	check(t, unwrap(t, bound, wrapped))
}

// TestTPMBus records the traffic to a TPM. It also responds to every second command with
// TPM_RC_RETRY.
func TestTPMBus(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	device, l := providertest.StartTPM(t), listenUnix(t)
	var traffic testkit.Log
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("unix", device.Socket())
		if err != nil {
			return
		}
		defer server.Close()
		for busy := true; ; busy = !busy {
			command, _, err := readTPMResponse(client) // Commands have the same framing.
			if err != nil {
				return
			}
			response := []byte{0x80, 1, 0, 0, 0, 10, 0, 0, 9, 0x22}
			if !busy {
				_, _ = io.MultiWriter(server, &traffic).Write(command)
				response, _, _ = readTPMResponse(server)
			}
			_, _ = io.MultiWriter(&traffic, client).Write(response)
		}
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			relay(client)
		}
	}()
	for _, pcrs := range []pcrSet{0, 1 << 7} {
		b, key := tpm{l.Addr().String(), pcrs}, seal.RandomKey()
		blob, err := b.encrypt(t.Context(), key)
		check(t, err)
		got, err := b.decrypt(t.Context(), blob)
		check(t, err)
		o, err := parseSealedObject(blob)
		check(t, err)
		if !bytes.Equal(got, key) || !strings.Contains(traffic.String(), string(o.private)) {
			t.Fatal("the key did not pass through the relay")
		}
		if strings.Contains(traffic.String(), string(key)) {
			t.Errorf("PCRs %q: the key crossed the bus in plaintext", pcrs)
		}
	}
}

func TestTPMPath(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "tpm")
	p := open(t, "tpm:"+file)
	wantError(t, wrapError(t, p), seal.ErrUnavailable, "PrivateDevices")
	check(t, os.WriteFile(file, []byte("data"), 0o600))
	wantError(t, wrapError(t, p), seal.ErrUnavailable, "neither a TPM device nor a socket")
	if data, err := os.ReadFile(file); err != nil || string(data) != "data" {
		t.Errorf("the file was overwritten: %q, %v", data, err)
	}
}

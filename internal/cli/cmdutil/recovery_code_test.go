package cmdutil

import (
	"context"
	"errors"
	"io"
	"net/http/httptrace"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/seal"
)

// fullDisk is an output that cannot be written.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// codeMember answers the requests of a CodeChange.
type codeMember struct {
	inForce string
	steps   []string

	applies   bool             // a commit takes effect
	connects  bool             // a commit reaches the member
	errs      map[string]error // by step
	interrupt func()           // called during a commit
}

func (m *codeMember) Send(ctx context.Context, q api.Request) error {
	step := path.Base(q.Target)
	m.steps = append(m.steps, step)
	if step == "commit" {
		if m.connects {
			httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
		}
		key, err := seal.RecoveryKEK(seal.NewSecret([]byte(q.Body.(admintypes.CodeStep).Code)))
		if err != nil {
			return err
		}
		if m.applies {
			m.inForce = key.ID()
		}
		if m.interrupt != nil {
			m.interrupt()
		}
	}
	switch into := q.Into.(type) {
	case *admintypes.CodeState:
		into.InForce = []string{m.inForce}
	case *admintypes.RecoveryAnswer:
		into.Code = "CODE"
	}
	return errors.Join(m.errs[step], ctx.Err())
}

func (m *codeMember) change(out io.Writer) *CodeChange {
	cmd := &cobra.Command{}
	cmd.SetOut(out)
	cmd.SetErr(io.Discard)
	return &CodeChange{cmd: cmd, routes: api.BackupKeys, Caller: m, out: cmd.OutOrStdout(), yes: true}
}

func TestCodeChange(t *testing.T) {
	t.Parallel()
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	lost := map[string]error{"commit": io.EOF}
	earlier := map[string]error{"prepare": admintypes.ErrNoRoute}
	for name, c := range map[string]struct {
		member      codeMember
		out         io.Writer
		asks        bool // --yes is not given
		interrupted bool
		steps, want string
	}{
		"success":               {member: codeMember{applies: true}, steps: "prepare commit"},
		"refused":               {member: codeMember{errs: map[string]error{"prepare": errors.New("denied")}}, steps: "prepare", want: "denied"},
		"full disk":             {out: fullDisk{}, steps: "prepare", want: "could not be written"},
		"no terminal":           {asks: true, steps: "prepare", want: "no terminal"},
		"null device":           {asks: true, out: null, steps: "prepare", want: "would be discarded"},
		"success without proof": {steps: "prepare commit", want: "NOT active"},
		"commit not sent":       {member: codeMember{errs: lost}, steps: "prepare commit", want: "NOT active"},
		"commit lost":           {member: codeMember{connects: true, errs: lost}, steps: "prepare commit withdraw", want: "NOT active"},
		"answer lost":           {member: codeMember{connects: true, applies: true, errs: lost}, steps: "prepare commit withdraw"},
		"interrupted":           {member: codeMember{connects: true}, interrupted: true, steps: "prepare commit withdraw", want: "NOT active: interrupted"},
		"cluster gone":          {member: codeMember{connects: true, errs: map[string]error{"commit": io.EOF, "withdraw": io.EOF}}, steps: "prepare commit withdraw", want: "cannot tell"},
		"earlier release":       {member: codeMember{errs: earlier}, steps: "prepare recovery rotate"},
		"earlier, full disk":    {member: codeMember{errs: earlier}, out: fullDisk{}, steps: "prepare recovery rotate", want: "is active, but"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if c.member.inForce = "previous"; c.interrupted {
			c.member.interrupt = cancel
		}
		if c.out == nil {
			c.out = io.Discard
		}
		change := c.member.change(c.out)
		change.yes = !c.asks
		err := change.Run(ctx)
		cancel()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		if !slices.Equal(c.member.steps, strings.Fields(c.steps)) {
			t.Errorf("%s: steps %q, want %s", name, c.member.steps, c.steps)
		}
	}
}

// TestCodeFileOfFailedChange: a file must not keep a code that opens nothing.
func TestCodeFileOfFailedChange(t *testing.T) {
	t.Parallel()
	c := (&codeMember{errs: map[string]error{"commit": io.EOF}}).change(io.Discard)
	c.FileName = filepath.Join(t.TempDir(), "code")
	var err error
	if c.File, err = CreateFile(c.FileName, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.Run(t.Context()); err == nil {
		t.Error("no error")
	}
	if _, err := os.Stat(c.FileName); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file remains: %v", err)
	}
}

func TestSecretIntoPipe(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells the writer what is unread")
	}
	const text = "secret\n"
	for _, read := range []int{1, len(text)} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			io.ReadFull(r, make([]byte, read))
			r.Close()
		}()
		if err := WriteSecret(t.Context(), w, text); (err == nil) != (read == len(text)) {
			t.Errorf("the reader took %d bytes: %v", read, err)
		}
		w.Close()
	}
}

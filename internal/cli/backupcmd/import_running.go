package backupcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/security/authn"
)

// importRunning copies a running etcd until the user confirms that its writers have stopped, or
// until etcd has been idle for the given duration.
func importRunning(cmd *cobra.Command, c *config.Config, old *cmdutil.Target, idle time.Duration) error {
	cl, err := dialEtcd(old)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithCancelCause(cmd.Context())
	defer cancel(nil)
	read, follow := cmdutil.NewProgress(cmd.ErrOrStderr(), "read"), newLagDisplay(cmd.ErrOrStderr(), idle)
	m := etcdimport.Mirror{Client: cl, Idle: idle, OnRead: read.Add, OnLag: func(l etcdimport.Lag) {
		read.End()
		follow.update(l)
	}}
	var cutOverStart time.Time
	if idle == 0 {
		enter := make(chan struct{})
		m.CutOver = enter
		go func() {
			if err := awaitLine(cmd.InOrStdin()); err != nil {
				cancel(err)
				return
			}
			cutOverStart = time.Now()
			close(enter)
		}()
	}
	cmd.SetContext(ctx)
	r, cluster, err := runImport(cmd, c, old.Endpoints, m.Load)
	follow.end()
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return err
	}
	if !cutOverStart.IsZero() {
		fmt.Fprintf(cmdutil.Notes(cmd), "cut over in %s: all keys match etcd at revision %d\n", time.Since(cutOverStart).Round(time.Millisecond), r.Revision)
	}
	reportErr := reportImport(cmd, c, cluster, r)
	since, err := m.WrittenSince(ctx, r.Revision)
	if err == nil && since {
		return cmdutil.WithHint(errors.New("etcd was written to after the cut-over"), "those writes exist only in etcd. Stop the writers, remove "+c.DataDir+" and import again")
	}
	return reportErr
}

func dialEtcd(old *cmdutil.Target) (*clientv3.Client, error) {
	name, password, err := old.Login()
	if err != nil {
		return nil, err
	}
	if err := old.CheckKeyPair(); err != nil {
		return nil, err
	}
	conf := clientv3.Config{Endpoints: strings.Split(old.Endpoints, ","), DialTimeout: 5 * time.Second, Username: name, Password: password, Logger: zap.NewNop()}
	if strings.Contains(old.Endpoints, "https://") {
		if conf.TLS, err = authn.OutboundConfig(cmdutil.OutboundTLS(contexts.Context{CAFile: old.CAFile, CertFile: old.CertFile, KeyFile: old.KeyFile}), cmdutil.ClientEnv()); err != nil {
			return nil, err
		}
	}
	cl, err := clientv3.New(conf)
	if err != nil {
		return nil, fmt.Errorf("etcd at %s: %w", old.Endpoints, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, err := cl.Status(ctx, conf.Endpoints[0]); err != nil {
		return nil, errors.Join(fmt.Errorf("etcd at %s is not responding: %w", conf.Endpoints[0], err), cl.Close())
	}
	return cl, nil
}

// awaitLine waits until the user presses Enter.
func awaitLine(r io.Reader) error {
	if _, err := bufio.NewReader(r).ReadString('\n'); err != nil {
		return cmdutil.UsageError(errors.New("standard input was closed before the cut-over was confirmed; keep it open, or use --when-idle"))
	}
	return nil
}

// lagDisplay displays the replication lag of an import.
type lagDisplay struct {
	w           io.Writer
	terminal    bool
	idle        time.Duration
	lastPrinted time.Time
	lineOpen    bool
	compared    bool // last reported value of Lag.Compared
}

func newLagDisplay(w io.Writer, idle time.Duration) *lagDisplay {
	f, ok := cmdutil.OutputFile(w)
	return &lagDisplay{w: w, terminal: ok && cmdutil.IsTerminal(f), idle: idle}
}

func (f *lagDisplay) update(l etcdimport.Lag) {
	if !f.terminal && time.Since(f.lastPrinted) < 10*time.Second && !l.Cutting && l.Compared == f.compared {
		return
	}
	f.compared = l.Compared
	next := "stop the writers, then press Enter"
	switch {
	case !l.Compared:
		next = "not compared with etcd yet"
	case l.Cutting:
		next = "waiting until etcd has no new writes"
	case f.idle > 0:
		next = fmt.Sprintf("will cut over after %s without writes", f.idle)
	}
	line := fmt.Sprintf("revision %d, %d behind, %s: %s", l.Revision, l.Behind, l.Since.Round(time.Second/10), next)
	if f.lastPrinted = time.Now(); f.terminal {
		fmt.Fprintf(f.w, "\r%-100s", line)
		f.lineOpen = true
		return
	}
	fmt.Fprintln(f.w, line)
}

func (f *lagDisplay) end() {
	if f.lineOpen {
		fmt.Fprintln(f.w)
	}
}

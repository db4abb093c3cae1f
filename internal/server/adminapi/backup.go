package adminapi

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/security/policy"
)

// backups serves a member's backup routes.
type backups struct {
	principal func(context.Context) policy.Principal
	service   func() (*backup.Service, error)
	log       *slog.Logger
}

// register adds these routes:
//
//	GET  backup?recipient=age1…&local=true   a backup file
//	GET  backup/recovery                     -> backup.RecoveryStatus
//	POST backup/recovery                     -> RecoveryAnswer: the recovery code for the cluster's backups, shown once
//	POST backup/rotate                       -> RecoveryAnswer: like backup/recovery, but also rotates the signing key
//	GET  backup/schedule                     -> backup.Status
//	GET  backup/check                        -> backup.Checked
//	GET  backup/list                         -> backupplan.Listing
//	POST backup/schedule                     backup.ScheduleRequest -> backup.Status
//	POST backup/recovery/…, backup/rotate/…  two-phase variants: see serveCodeSteps
//	POST backup/schedule/change              backup.ScheduleChange -> backup.ScheduleResult
func (b backups) register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"backup", b.serveBackup)
	b.serveCodes(mux)
	serve := func(pattern string, do func(*http.Request, *backup.Service, policy.Principal) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			s, err := b.service()
			var answer any
			if err == nil {
				answer, err = do(r, s, b.principal(r.Context()))
			}
			answerJSON(w, answer, err)
		})
	}
	serve("GET "+admintypes.AdminPrefix+"backup/recovery", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		return s.Recovery(r.Context(), who)
	})
	serve("POST "+admintypes.AdminPrefix+"backup/recovery", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		code, err := s.CreateRecovery(r.Context(), who)
		return admintypes.RecoveryAnswer{Code: code}, err
	})
	serve("POST "+admintypes.AdminPrefix+"backup/rotate", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		code, err := s.Rotate(r.Context(), who)
		return admintypes.RecoveryAnswer{Code: code}, err
	})
	serve("GET "+admintypes.AdminPrefix+"backup/schedule", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		return s.Status(r.Context(), who)
	})
	serve("GET "+admintypes.AdminPrefix+"backup/check", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		return s.Check(r.Context(), who)
	})
	serve("GET "+admintypes.AdminPrefix+"backup/list", func(r *http.Request, s *backup.Service, who policy.Principal) (any, error) {
		return s.List(r.Context(), who)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"backup/schedule", func(w http.ResponseWriter, r *http.Request) {
		req := backuptypes.ScheduleRequest{}
		if !readJSON(w, r, &req) {
			return
		}
		req.OverSocket = overSocket(r.Context())
		s, err := b.service()
		var answer *backuptypes.Status
		if err == nil {
			answer, err = s.SetSchedule(r.Context(), b.principal(r.Context()), req)
		}
		answerJSON(w, answer, err)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"backup/schedule/change", func(w http.ResponseWriter, r *http.Request) {
		var change backuptypes.ScheduleChange
		if !readJSON(w, r, &change) {
			return
		}
		change.OverSocket = overSocket(r.Context())
		s, err := b.service()
		var answer *backuptypes.ScheduleResult
		if err == nil {
			answer, err = s.ChangeSchedule(r.Context(), b.principal(r.Context()), change)
		}
		answerJSON(w, answer, err)
	})
}

// overSocket reports whether a request arrived over a Unix socket.
func overSocket(ctx context.Context) bool {
	at, ok := ctx.Value(http.LocalAddrContextKey).(net.Addr)
	return ok && at.Network() == "unix"
}

// serveBackup streams a backup. If an error occurs after the response has started, serveBackup
// aborts the connection so that the client cannot mistake a truncated backup for a complete backup.
func (b backups) serveBackup(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	request := backup.Request{Recipients: q["recipient"], Local: q.Get("local") == "true"}
	for name := range q {
		if name != "recipient" && name != "local" {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("unknown parameter %q", name))
			return
		}
	}
	s, err := b.service()
	if err != nil {
		writeFault(w, err)
		return
	}
	out := &deadlineWriter{w: w, control: http.NewResponseController(w)}
	info, err := s.Write(r.Context(), b.principal(r.Context()), request, out)
	switch {
	case err == nil:
		b.log.Info("wrote a backup", "remote-addr", r.RemoteAddr, "revision", info.Revision, "bytes", out.written)
	case out.written == 0:
		writeFault(w, err)
	default:
		b.log.Warn("failed to send a backup; the client's copy is incomplete", "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
}

// stallTimeout is how long a client may stop reading before the transfer is aborted. The limit is
// needed because obsolete files stay on disk during a backup.
const stallTimeout = time.Minute

// deadlineWriter writes to a client, and fails if the client stops reading for stallTimeout.
type deadlineWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	written int64
}

// Write implements io.Writer.
func (p *deadlineWriter) Write(b []byte) (int, error) {
	if p.written == 0 {
		p.w.Header().Set("Content-Type", "application/octet-stream")
	}
	if err := p.control.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	n, err := p.w.Write(b)
	p.written += int64(n)
	return n, err
}

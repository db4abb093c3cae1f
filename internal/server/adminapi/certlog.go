package adminapi

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/certlog"
)

// findBody asks for the entry of a certificate.
type findBody struct {
	Certificate []byte `json:"certificate"` // DER
}

type entriesAnswer struct {
	Entries []certlog.Entry `json:"entries"`
}

// handleLog serves the log of certificates to admins. SIZE is that of the client's checkpoint.
//
//	GET  ca/log/head?size=SIZE             certlog.Head
//	GET  ca/log/entries?size=SIZE&from=N   entriesAnswer
//	POST ca/log/find?size=SIZE             findBody -> certlog.Entry
func (a *API) handleLog(mux *http.ServeMux) {
	handle := func(method, path string, serve func(http.ResponseWriter, *http.Request, *certlog.Log, int64)) {
		mux.HandleFunc(method+" "+AdminPrefix+"ca/log/"+path, func(w http.ResponseWriter, r *http.Request) {
			log, err := a.o.Authority.CertificateLog.CertificateLog(a.o.Principal(r.Context()))
			if err != nil {
				writeFault(w, err)
			} else if size, ok := countIn(w, r, "size"); ok {
				serve(w, r, log, size)
			}
		})
	}
	handle("GET", "head", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		head, err := log.Head(r.Context(), size)
		answerJSON(w, head, err)
	})
	handle("GET", "entries", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		if from, ok := countIn(w, r, "from"); ok {
			entries, err := log.Entries(r.Context(), size, from)
			answerJSON(w, entriesAnswer{entries}, err)
		}
	})
	handle("POST", "find", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		var b findBody
		if !readJSON(w, r, &b) {
			return
		}
		cert, err := x509.ParseCertificate(b.Certificate)
		if err != nil {
			writeFault(w, authority.ErrBadRequest.WithHint("the certificate: %v", err))
			return
		}
		entry, err := log.Find(r.Context(), size, cert.SerialNumber.Text(16), cert.Raw)
		answerJSON(w, entry, err)
	})
}

// countIn returns a number of the query, or refuses the request.
func countIn(w http.ResponseWriter, r *http.Request, name string) (int64, bool) {
	n, err := strconv.ParseUint(r.URL.Query().Get(name), 10, 63)
	if err != nil {
		writeFault(w, authority.ErrBadRequest.WithHint("the query needs %s, a number of entries", name))
	}
	return int64(n), err == nil
}

// LogCheckpoint returns the newest checkpoint of the certificate log. Unless kept is the zero value, it verifies that the log continues it.
func (c *Client) LogCheckpoint(ctx context.Context, kept certlog.Checkpoint) (certlog.Checkpoint, error) {
	var head certlog.Head
	if err := c.Call(ctx, fmt.Sprintf("ca/log/head?size=%d", kept.Size), nil, &head); err != nil {
		return certlog.Checkpoint{}, err
	}
	if kept == (certlog.Checkpoint{}) {
		return certlog.ParseCheckpoint(head.Checkpoint)
	}
	return head.Continues(kept)
}

// LogEntry returns the entry of a certificate, verified against a checkpoint.
func (c *Client) LogEntry(ctx context.Context, in certlog.Checkpoint, cert *x509.Certificate) (certlog.Entry, error) {
	var e certlog.Entry
	if err := c.Call(ctx, fmt.Sprintf("ca/log/find?size=%d", in.Size), findBody{cert.Raw}, &e); err != nil {
		return e, err
	}
	e.Leaf = cert.Raw // a proof for another certificate must not count
	return e, in.Includes(e)
}

// LogEntries calls each with every entry of a checkpoint from an index on, after it has verified the entry.
func (c *Client) LogEntries(ctx context.Context, in certlog.Checkpoint, from int64, each func(certlog.Entry) error) error {
	for from < in.Size {
		var page entriesAnswer
		if err := c.Call(ctx, fmt.Sprintf("ca/log/entries?size=%d&from=%d", in.Size, from), nil, &page); err != nil {
			return err
		}
		if len(page.Entries) == 0 {
			return certlog.ErrBadProof.WithHint("the member does not show entry %d of %d", from, in.Size)
		}
		for _, e := range page.Entries {
			e.Index = from // so none can be left out
			if err := in.Includes(e); err != nil {
				return err
			}
			if err := each(e); err != nil {
				return err
			}
			from++
		}
	}
	return nil
}

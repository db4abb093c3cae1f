package adminapi

import (
	"bufio"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/core"
)

// SendList responds to an unauthenticated request with the current CRL of a CA. These requests never
// cause a CRL to be reissued, and only a few large CRLs are sent concurrently.
func (a *API) SendList(w http.ResponseWriter, r *http.Request, name string) {
	get := a.o.Authority.CRLs.GetMaintained
	if r.URL.RawQuery != admintypes.QueryPresent {
		get, name = a.o.Authority.CRLs.Get, a.o.Authority.Directory.NameAt(r.Context(), name, r.URL.Path)
	}
	list, err := get(r.Context(), name)
	if err != nil {
		writeFault(w, err)
		return
	}
	if a.o.Core.Health(r.Context(), core.HealthLeader) == nil && !a.o.Core.FailedOver() { // tell CRL consumers that this member still learns of new revocations
		w.Header().Set(admintypes.HeaderCurrent, "true")
	}
	writeCRL(w, r, list, a.crlSlots, a.o.Log)
}

// writeCRL sends a CRL unless the client already has it. If turns is not nil, sending a large CRL
// requires a free slot in turns.
func writeCRL(w http.ResponseWriter, r *http.Request, list *authority.CRL, turns chan struct{}, log *slog.Logger) {
	tag := `"` + strconv.FormatInt(list.Number, 10) + `"`
	if r.URL.RawQuery == admintypes.QueryPresent { // the CRLs of two keys can have the same number and date
		tag = fmt.Sprintf(`"%d-%.16s"`, list.Number, list.Issuer)
	}
	known := r.Header.Get("If-None-Match") == tag
	if list.Whole == nil && turns != nil && !known {
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		}
	}
	h := w.Header()
	h.Set("Content-Type", "application/pkix-crl")
	h.Set("ETag", tag)
	h.Set("Last-Modified", list.Made.UTC().Format(http.TimeFormat)) // curl -z compares this header with a file's modification time
	h.Set("Cache-Control", "max-age=60, must-revalidate")
	if known {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Length", strconv.FormatInt(list.Size, 10))
	if r.Method == http.MethodHead {
		return
	}
	if list.Whole != nil {
		w.Write(list.Whole)
		return
	}
	buffered := bufio.NewWriterSize(w, 64<<10)
	err := list.Write(r.Context(), buffered)
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		log.Warn("failed to send a CRL; the client's copy is incomplete", "authority", list.Authority, "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler) // abort the connection so that a truncated CRL does not look complete
	}
}

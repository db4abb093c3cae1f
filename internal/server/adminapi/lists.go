package adminapi

import (
	"bufio"
	"net/http"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/core"
)

// serveList serves a revocation list to clients without a certificate. Such a request never renews a list, and only a few large lists are
// sent at the same time.
func (a *API) serveList(w http.ResponseWriter, r *http.Request) {
	name, ok := strings.CutSuffix(r.PathValue("file"), ".crl")
	if !ok {
		http.NotFound(w, r)
		return
	}
	a.SendList(w, r, name)
}

// SendList answers a request of anybody with the present revocation list of an authority.
func (a *API) SendList(w http.ResponseWriter, r *http.Request, name string) {
	if r.URL.RawQuery != admintypes.QueryPresent {
		name = a.o.Authority.Directory.NameAt(r.Context(), name, r.URL.Path)
	}
	list, err := a.o.Authority.CRLs.List(r.Context(), name)
	if err != nil {
		writeFault(w, err)
		return
	}
	if a.o.Core.Health(r.Context(), core.HealthLeader) == nil && !a.o.Core.TakenOver() { // whoever follows revocations has to know that this member hears of new ones
		w.Header().Set(admintypes.HeaderCurrent, "true")
	}
	a.sendList(w, r, list, a.lists)
}

// sendList sends a list, unless the client has it. If turns is not nil, a large list needs a free slot in it.
func (a *API) sendList(w http.ResponseWriter, r *http.Request, list *authority.List, turns chan struct{}) {
	tag := `"` + strconv.FormatInt(list.Number, 10) + `"`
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
	h.Set("Last-Modified", list.Made.UTC().Format(http.TimeFormat)) // curl -z compares it with the time of a file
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
		a.o.Log.Warn("a revocation list is incomplete: sending it failed", "authority", list.Authority, "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler) // cut the connection: an incomplete list must not look complete
	}
}

package proxy

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// hijacking matches the requests for which Docker Engine hijacks the connection even without an
// Upgrade header: attaching to a container and starting an exec instance.
var hijacking = regexp.MustCompile(`^(/v[0-9.]+)?/(containers/.+/attach|exec/[^/]+/start)$`)

const (
	maxHijackBody = 1 << 20
	maxAnswerHead = 64 << 10
)

// hijacks reports whether the engine may respond with status 200 and then use the connection as a
// bidirectional stream. httputil.ReverseProxy supports bidirectional streams only after status 101.
func hijacks(r *http.Request) bool {
	return r.Method == http.MethodPost && r.Header.Get("Upgrade") == "" && hijacking.MatchString(r.URL.Path)
}

// forwardHijacking forwards a hijacking request on a dedicated connection. Further client data is
// forwarded only if the engine has actually hijacked the connection. Otherwise the engine would
// parse that data as additional requests, bypassing the rules.
func (p *Proxy) forwardHijacking(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxHijackBody))
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	// net/http cancels the request when the client closes its write side, but the client still
	// expects output.
	service, err := (&net.Dialer{Timeout: dialLimit}).DialContext(context.WithoutCancel(r.Context()), p.o.Network, p.o.Address)
	if err != nil {
		writeError(w, http.StatusBadGateway, errService)
		return
	}
	defer service.Close()
	out := r.Clone(r.Context())
	out.Host, out.Close, out.TransferEncoding = "localhost", true, nil
	out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	if out.Header.Del("Expect"); len(body) == 0 {
		out.Body = http.NoBody
	}
	out.Header.Set("Connection", "close")
	var received bytes.Buffer
	var answer *http.Response
	if err = out.Write(service); err == nil {
		answer, err = http.ReadResponse(bufio.NewReader(io.TeeReader(io.LimitReader(service, maxAnswerHead), &received)), out)
	}
	if err != nil {
		writeError(w, http.StatusBadGateway, errService)
		return
	}
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		writeError(w, http.StatusBadGateway, errService)
		return
	}
	defer client.Close()
	if _, err := client.Write(received.Bytes()); err != nil {
		return
	}
	kind, _, _ := strings.Cut(answer.Header.Get("Content-Type"), ";")
	stream := slices.Contains([]string{"application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream"}, kind)
	if !stream || answer.StatusCode != http.StatusOK || answer.ContentLength >= 0 || len(answer.TransferEncoding) > 0 {
		io.Copy(client, service)
		return
	}
	if _, err := io.CopyN(service, buffered, int64(buffered.Reader.Buffered())); err == nil {
		splice(client, service)
	}
}

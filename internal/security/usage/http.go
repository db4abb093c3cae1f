package usage

import (
	"cmp"
	"io"
	"log/slog"
	"net/http"
	"time"
)

// slowAfter is etcd's default threshold for the log of slow requests.
const slowAfter = 300 * time.Millisecond

// Exchange is a Request over HTTP, which also measures both bodies.
type Exchange struct {
	Request
	start    time.Time
	request  http.Request
	body     body
	response response
}

// Wrap begins the exchange, and returns the writer and the request that the handler must use.
func (e *Exchange) Wrap(w http.ResponseWriter, r *http.Request, conn *Conn) (http.ResponseWriter, *http.Request) {
	e.Begin(r.Context(), conn)
	e.start, e.request, e.response.ResponseWriter = time.Now(), *r.WithContext(&e.Request), w
	if r.Body != nil && r.Body != http.NoBody {
		e.body.ReadCloser, e.request.Body = r.Body, &e.body
	}
	return &e.response, &e.request
}

// Status returns the status code of the response.
func (e *Exchange) Status() int { return cmp.Or(e.response.status, http.StatusOK) }

// End counts the exchange. The body of the request counts only for a write.
func (e *Exchange) End(write, failed bool) {
	written := 0
	if write {
		written = e.body.size
	}
	e.Finish(e.response.size, written, failed)
}

// LogIfSlow logs the exchange if it took longer than limit and was not a blocking query. A limit of
// zero selects the default, and a negative limit disables the log. endpoint must not contain a key.
func (e *Exchange) LogIfSlow(log *slog.Logger, limit time.Duration, endpoint string) {
	if took := time.Since(e.start); limit >= 0 && took > cmp.Or(limit, slowAfter) && !e.watched.Load() {
		e.LogSlow(log, e.start, took, e.body.size, e.response.size, slog.String("remote", e.request.RemoteAddr),
			slog.String("method", e.request.Method), slog.String("endpoint", endpoint), slog.Int("code", e.Status()))
	}
}

type body struct {
	io.ReadCloser
	size int
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.size += n
	return n, err
}

type response struct {
	http.ResponseWriter
	status, size int
}

// WriteHeader implements http.ResponseWriter.
func (r *response) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *response) Write(p []byte) (int, error) {
	n, err := r.ResponseWriter.Write(p)
	r.size += n
	return n, err
}

// Unwrap returns the underlying writer for http.ResponseController.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

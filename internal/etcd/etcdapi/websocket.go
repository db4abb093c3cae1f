package etcdapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/gorilla/websocket"

	"holdfast.dev/holdfast/internal/base/limits"
)

// This file serves the gateway's streams over websockets, as etcd does. Each message from the
// client is one JSON request, and each line of the response is sent as one message.

// tokenCookie is the cookie that replaces the Authorization header, which a page cannot set for a
// websocket.
const tokenCookie = "token"

// websockets adapts websocket requests for next, and passes all other requests to next unchanged.
// The caller must have checked the origin.
func (a *API) websockets(next http.Handler) http.Handler {
	upgrader := websocket.Upgrader{ReadBufferSize: 1024, WriteBufferSize: 1024, CheckOrigin: func(*http.Request) bool { return true }}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !websocket.IsWebSocketUpgrade(r) {
			next.ServeHTTP(w, r)
			return
		}
		var answer http.Header
		if strings.HasPrefix(r.Header.Get("Sec-WebSocket-Protocol"), "Bearer") {
			answer = http.Header{"Sec-WebSocket-Protocol": {"Bearer"}}
		}
		conn, err := upgrader.Upgrade(w, r, answer)
		if err != nil {
			a.log.Debug("failed to open a websocket", "remote", r.RemoteAddr, "error", err)
			return
		}
		a.serveWebsocket(conn, r, next)
	})
}

// serveWebsocket transfers the messages of one websocket until one side closes it.
func (a *API) serveWebsocket(conn *websocket.Conn, r *http.Request, next http.Handler) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(a.ended, cancel)()
	defer context.AfterFunc(ctx, func() { conn.Close() })() // the client disconnected, or the server is stopping
	defer conn.Close()
	conn.SetReadLimit(a.bodyLimit())
	asked, ask := io.Pipe()
	answered, answer := io.Pipe()
	req := streamRequest(ctx, r, asked)
	a.goroutines.Go(func() {
		defer answer.Close()
		defer asked.Close()
		defer func() {
			if p := recover(); p != nil {
				a.clientError(r.URL.Path, a.panicked(r.URL.Path, p)) // already logged; the client sees the stream close
			}
		}()
		next.ServeHTTP(&streamResponseWriter{body: answer}, req)
	})
	a.goroutines.Go(func() {
		defer cancel()
		defer ask.Close()
		for {
			_, message, err := conn.ReadMessage()
			if err == nil {
				_, err = ask.Write(append(message, '\n'))
			}
			if err != nil {
				if errors.Is(err, websocket.ErrReadLimit) {
					a.log.Warn("websocket message exceeds the maximum request size", "remote", r.RemoteAddr)
				}
				return
			}
		}
	})
	defer answered.Close()
	lines := bufio.NewReader(answered)
	for {
		line, err := lines.ReadBytes('\n')
		if line = bytes.TrimRight(line, "\r\n"); len(line) > 0 {
			if conn.WriteMessage(websocket.TextMessage, line) != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// streamRequest returns the HTTP request for the stream behind a websocket. Websockets are opened
// with GET, but these streams use POST.
func streamRequest(ctx context.Context, r *http.Request, body io.Reader) *http.Request {
	req := r.Clone(ctx)
	req.Method, req.Body, req.ContentLength, req.Header = http.MethodPost, io.NopCloser(body), -1, http.Header{}
	for _, name := range []string{"Origin", "Referer"} {
		if v := r.Header.Get(name); v != "" {
			req.Header.Set(name, v)
		}
	}
	if list := r.Header.Get("Sec-WebSocket-Protocol"); list != "" {
		// Some browsers put no space after the comma.
		if _, token, ok := strings.Cut(list, "Bearer,"); ok {
			req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
		} else {
			req.Header.Set("Authorization", list)
		}
	}
	if c, err := r.Cookie(tokenCookie); err == nil {
		req.Header.Set("Authorization", "Bearer "+c.Value)
	}
	return req
}

// streamResponseWriter is the http.ResponseWriter for a streamRequest. Only the handler uses it.
type streamResponseWriter struct {
	body   io.Writer
	header http.Header
}

func (s *streamResponseWriter) Header() http.Header {
	if s.header == nil {
		s.header = http.Header{}
	}
	return s.header
}

func (s *streamResponseWriter) Write(b []byte) (int, error) { return s.body.Write(b) }
func (s *streamResponseWriter) WriteHeader(int)             {}
func (s *streamResponseWriter) Flush()                      {}

// bodyLimit is the maximum size of a JSON request. Base64 encoding and escaping make a JSON request
// larger than the equivalent gRPC message.
func (a *API) bodyLimit() int64 { return 2 * int64(limits.Message(a.o.MaxRequestBytes)) }

// limitBody limits the size of a request's body or, for streams, of each message.
func (a *API) limitBody(h http.Handler) http.Handler {
	limit, whole := a.bodyLimit(), a.o.Budget.Handler(a.o.Reader, a.inTurns(h))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v3/watch") || strings.HasPrefix(r.URL.Path, "/v3/lease/keepalive") {
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			if r.ProtoMajor == 1 && r.ContentLength > 0 && r.ContentLength <= limit { // the first response discards an unread body
				all, err := io.ReadAll(r.Body)
				if err != nil {
					http.Error(w, "the request body is incomplete", http.StatusBadRequest)
					return
				}
				r.Body = io.NopCloser(bytes.NewReader(all))
			} else if r.ProtoMajor == 1 && r.ContentLength != 0 && http.NewResponseController(w).EnableFullDuplex() == nil {
				// If the stream ends first, the rest of the body must not be read as another request.
				w.Header().Set("Connection", "close")
			}
			body := &messages{body: r.Body, limit: limit, cancel: cancel}
			r = r.WithContext(context.WithValue(ctx, messagesKey{}, body))
			r.Body = body
		} else {
			r.Body = http.MaxBytesReader(w, r.Body, limit)
			whole.ServeHTTP(w, r)
			return
		}
		h.ServeHTTP(w, r)
	})
}

var errMessageTooLarge = errors.New("stream message is too large")

// messages is a stream of JSON objects. Each object is limited in size, because the decoder buffers
// a whole object in memory.
type messages struct {
	body   io.ReadCloser
	limit  int64
	cancel func() // cancels the stream
	ended  bool   // the client has sent its last message

	size            int64 // bytes read since the end of the last object
	depth           int   // nesting depth of objects and arrays
	quoted, escaped bool
}

// Read implements io.Reader.
func (m *messages) Read(b []byte) (int, error) {
	n, err := m.body.Read(b)
	for _, c := range b[:n] {
		m.size++
		switch {
		case m.escaped:
			m.escaped = false
		case m.quoted:
			m.escaped, m.quoted = c == '\\', c != '"'
		case c == '"':
			m.quoted = true
		case c == '{' || c == '[':
			m.depth++
		case c == '}' || c == ']':
			if m.depth--; m.depth <= 0 {
				m.depth, m.size = 0, 0
			}
		}
		if m.size > m.limit {
			return 0, errMessageTooLarge
		}
	}
	m.ended = m.ended || err == io.EOF
	return n, err
}

// messagesKey is the context key for a stream's messages.
type messagesKey struct{}

// cancelAbandonedStream cancels the stream of ctx when the gateway has stopped reading it because
// of an invalid message, and the client may still send more. Otherwise the server would not notice
// when the client disconnects.
func cancelAbandonedStream(ctx context.Context) {
	if m, ok := ctx.Value(messagesKey{}).(*messages); ok && !m.ended {
		m.cancel()
	}
}

// Close implements io.Closer.
func (m *messages) Close() error { return m.body.Close() }

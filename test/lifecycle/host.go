package lifecycle

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// host is a machine: a home directory, a binary, ports and at most one long-running process.
type host struct {
	*testkit.Process // the newest process, or nil

	name, dir, url string
	peer, public   string // HOST:PORT; only in the server mode
	consul         string // likewise, of the Consul API
	released       bool   // it has the released binary
	etcd           bool   // it has the real etcd
	fileKEK        bool   // its KEK is in a key file, although new hosts use a provider

	data    string // etcd: the data directory
	initial string // etcd: the flags of its unit that describe the first cluster
	agent   *agent // Consul: its configuration; nil in the other modes

	entry      string // listed mode: its name in the member list
	extraFlags string // listed mode: further flags of its unit

	arguments string // of the newest process

	mu     sync.Mutex
	client *http.Client // nil: the next request reads the admin's context
}

func (h *host) String() string { return h.name }

// log returns the end of what the newest process printed.
func (h *host) log() string {
	text, _ := os.ReadFile(filepath.Join(h.dir, "log")) // a host that never ran has no log
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-6):], "\n")
}

// archiveLog moves the log of the previous process to the end of the file "logs", so that no check
// mistakes it for the log of the next process.
func (h *host) archiveLog() error {
	file := filepath.Join(h.dir, "log")
	text, err := os.ReadFile(file)
	if err != nil {
		return nil // the host never ran
	}
	all, _ := os.ReadFile(file + "s") // missing until the second start
	all = fmt.Appendf(all, "--- %s: %s\n%s", h, h.arguments, text)
	return errors.Join(os.WriteFile(file+"s", all, 0o600), os.Remove(file))
}

// connect returns a client with the certificates of the current context on the host.
func (h *host) connect() (*http.Client, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.client != nil {
		return h.client, nil
	}
	if strings.HasPrefix(h.url, "http://") {
		h.client = &http.Client{Transport: new(http.Transport)}
		return h.client, nil
	}
	file, err := contexts.Load(filepath.Join(h.dir, ".config"))
	if err != nil {
		return nil, err
	}
	current, err := file.Get("")
	if err != nil {
		return nil, err
	}
	config, err := testca.LoadTLS(current.CAFile, current.CertFile, current.KeyFile)
	if err != nil {
		return nil, err
	}
	h.client = &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	return h.client, nil
}

// disconnect drops the client, because a rotation or a new cluster changes the context.
func (h *host) disconnect() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.client != nil {
		h.client.CloseIdleConnections()
		h.client = nil
	}
}

// call sends one request to a JSON API.
func (h *host) call(method, path string, request, answer any) error {
	return h.stream(method, path, request, func(r io.Reader) error {
		body, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		return json.Unmarshal(body, answer)
	})
}

// stream is like call, but lets read consume the response as it arrives.
func (h *host) stream(method, path string, request any, read func(io.Reader) error) (err error) {
	defer func() {
		if err != nil {
			h.disconnect()
			err = fmt.Errorf("%s on %s: %w", path, h, err)
		}
	}()
	client, err := h.connect()
	if err != nil {
		return err
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	message, err := http.NewRequestWithContext(ctx, method, h.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if h.agent != nil {
		message.Header.Set("X-Consul-Token", managementToken)
	}
	response, err := client.Do(message)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		return read(response.Body)
	}
	if body, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	return errors.New(string(body))
}

// valueOf returns the value of a key, which is the key's name. For every tenth key, the name is
// repeated until the value is large enough for a blob file.
func valueOf(key string) []byte {
	if !strings.HasSuffix(key, "0") {
		return []byte(key)
	}
	return bytes.Repeat([]byte(key), storage.MaxInlineValue/len(key)+1)
}

// put stores a key with its value, and returns the revision.
func (h *host) put(key string) (int64, error) {
	if h.agent != nil {
		return h.putConsul(key)
	}
	var answer struct {
		Header struct {
			Revision int64 `json:",string"`
		}
	}
	err := h.call(http.MethodPost, "/v3/kv/put", map[string][]byte{"key": []byte(key), "value": valueOf(key)}, &answer)
	return answer.Header.Revision, err
}

// etcdEntry is a key in etcd's JSON API.
type etcdEntry struct {
	Key, Value []byte
	Revision   int64 `json:"mod_revision,string"`
}

// read returns the writer's keys, by a linearizable read.
func (h *host) read() (data, error) {
	if h.agent != nil {
		return h.readConsul()
	}
	var answer struct{ Kvs []etcdEntry }
	span := map[string][]byte{"key": []byte("data/"), "range_end": []byte("data0")}
	if err := h.call(http.MethodPost, "/v3/kv/range", span, &answer); err != nil {
		return nil, err
	}
	found := data{}
	for _, kv := range answer.Kvs {
		if !bytes.Equal(valueOf(string(kv.Key)), kv.Value) {
			failf("%s serves %.40q (%d bytes) as the value of %q", h, kv.Value, len(kv.Value), kv.Key)
		}
		found[string(kv.Key)] = kv.Revision
	}
	return found, nil
}

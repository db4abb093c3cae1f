package consulapi

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/store/core"
)

// writeText writes a plain text response. As in Consul, it has no trailing newline.
func writeText(w http.ResponseWriter, status int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(status)
	w.Write([]byte(text))
}

// json writes v as JSON with the given status. With ?pretty, the JSON is indented.
func (c *call) json(status int, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.encoded(status, data)
}

// encoded is like json, but takes data that is already encoded.
func (c *call) encoded(status int, data []byte) error {
	if c.has("pretty") {
		var b bytes.Buffer
		if err := json.Indent(&b, data, "", "    "); err != nil {
			return err
		}
		b.WriteByte('\n')
		data = b.Bytes()
	}
	c.setHeader("Content-Type", "application/json")
	c.setHeader("Content-Length", strconv.Itoa(len(data)))
	c.work.End()
	c.w.WriteHeader(status)
	_, err := c.w.Write(data)
	return ignoreWriteError(err)
}

// ok writes v as JSON with status 200.
func (c *call) ok(v any) error { return c.json(http.StatusOK, v) }

// done responds with status 200 and no body, as the agent endpoints do.
func (c *call) done() error {
	c.w.Header().Set("Content-Type", "application/json")
	c.w.WriteHeader(http.StatusOK)
	return nil
}

// ignoreWriteError discards the error from writing to a client that has disconnected.
func ignoreWriteError(error) error { return nil }

// meta sets the query metadata headers of a read response.
func (c *call) meta(f core.Answer) {
	c.noteHidden(f.Hidden, f.Filtered)
	c.metaOf(f.Index, f.KnownLeader, f.LastContact)
}

func (c *call) metaOf(index uint64, known bool, contact time.Duration) {
	c.setHeader("X-Consul-Index", strconv.FormatUint(max(index, 1), 10))
	c.setHeader("X-Consul-Knownleader", strconv.FormatBool(known))
	c.setHeader("X-Consul-Lastcontact", strconv.FormatInt(contact.Milliseconds(), 10))
}

// setEffectiveConsistency sets the header that reports the effective consistency mode of a catalog
// read.
func (c *call) setEffectiveConsistency() {
	level := "leader"
	switch {
	case c.read.stale:
		level = "stale"
	case c.read.consistent:
		level = "consistent"
	}
	c.w.Header().Set("X-Consul-Effective-Consistency", level)
}

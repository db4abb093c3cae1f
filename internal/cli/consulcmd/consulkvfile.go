package consulcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// exportedEntry is a KV entry in the format of `consul kv export`. Namespace and Partition are set
// by Consul Enterprise.
type exportedEntry struct {
	Key       string `json:"key"`
	Flags     uint64 `json:"flags"`
	Value     []byte `json:"value"`
	Namespace string `json:"namespace,omitempty"`
	Partition string `json:"partition,omitempty"`
}

// kvExport prints all entries with a prefix, as `consul kv export` does.
func (c *consulClient) kvExport(prefix string, out io.Writer) error {
	var have []consultypes.KVEntry
	if _, err := c.api().Get(context.Background(), consulclient.KVPath("/"+prefix), url.Values{"recurse": {""}}, &have); err != nil {
		return err
	}
	pairs := make([]exportedEntry, len(have))
	for i, p := range have {
		pairs[i] = exportedEntry{Key: p.Key, Flags: p.Flags, Value: p.Value}
		if p.Value == nil {
			pairs[i].Value = []byte{}
		}
	}
	enc := json.NewEncoder(out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "\t")
	return enc.Encode(pairs)
}

// Limits for one import transaction: the number of operations and the body size in bytes.
const (
	maxImportOps   = 64
	maxImportBytes = 400 << 10
)

// kvImport writes the entries from the output of `consul kv export`, and prepends prefix to each
// key.
func (c *consulClient) kvImport(from, prefix string, std streams) error {
	// An export has whatever keys its store had, but an unclean prefix comes from a mistake.
	if !consultypes.CleanKey(prefix + "key") {
		return fmt.Errorf("-prefix %q is invalid, so nothing was written: %w", prefix, consultypes.ErrUncleanKey)
	}

	if from == "" {
		from = "-"
	}
	text, err := readDataArg(from, std.in)
	if err != nil {
		return err
	}
	var pairs []exportedEntry
	name := "the argument"
	if file, ok := strings.CutPrefix(from, "@"); ok {
		name = file
	} else if from == "-" {
		name = cmdutil.StandardInput
	}
	unknown, err := userfile.DecodeJSON(text, &pairs)
	if err != nil {
		return cmdutil.WithHint(fmt.Errorf("the input is not in the format of `consul kv export`: %s: %w", name, err), "specify @FILE, or - for standard input")
	}
	if unknown != nil {
		fmt.Fprintf(std.err, "warning: %s: %s is not imported: only the fields key, flags and value are supported\n", name, unknown)
	}
	for i, p := range pairs {
		if p.Key == "" {
			return fmt.Errorf("entry %d has no key; nothing was written", i+1)
		}
		if p.Namespace != "" && p.Namespace != "default" || p.Partition != "" && p.Partition != "default" {
			return fmt.Errorf("%s is in namespace %q, partition %q, which requires Consul Enterprise; nothing was written", p.Key, p.Namespace, p.Partition)
		}
	}
	for len(pairs) > 0 {
		n, bytes := 0, 0
		for n < len(pairs) && n < maxImportOps && (n == 0 || bytes+len(pairs[n].Value)*4/3+len(pairs[n].Key) < maxImportBytes) {
			bytes += len(pairs[n].Value)*4/3 + len(pairs[n].Key)
			n++
		}
		if err := c.writeEntries(pairs[:n], prefix); err != nil {
			return fmt.Errorf("%s and all later entries were not written: %w", prefix+pairs[0].Key, err)
		}
		for _, p := range pairs[:n] {
			fmt.Fprintf(std.out, "Imported: %s\n", prefix+p.Key)
		}
		pairs = pairs[n:]
	}
	return nil
}

// writeEntries writes a batch of entries atomically. A single entry is written without a transaction,
// which its value may be too large for, unless a URL cannot name its key.
func (c *consulClient) writeEntries(pairs []exportedEntry, prefix string) error {
	if len(pairs) == 1 && consultypes.CleanKey(prefix+pairs[0].Key) {
		q := url.Values{"flags": {strconv.FormatUint(pairs[0].Flags, 10)}}
		return c.write(http.MethodPut, consulclient.KVPath("/"+prefix+pairs[0].Key), q, pairs[0].Value, "the agent rejected the write")
	}
	type set struct {
		Verb  string
		Key   string
		Flags uint64
		Value []byte
	}
	ops := make([]struct{ KV set }, len(pairs))
	for i, p := range pairs {
		ops[i].KV = set{"set", prefix + p.Key, p.Flags, p.Value}
	}
	_, err := c.call(http.MethodPut, "/v1/txn", nil, ops)
	return err
}

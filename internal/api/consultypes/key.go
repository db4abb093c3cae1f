package consultypes

import (
	"errors"
	"strings"
)

// ErrUncleanKey is the reason for which a write to /v1/kv/ is refused; see CleanKey.
var ErrUncleanKey = errors.New(`the key begins with "/", or contains "//" or an element "." or "..", so its URL would name another key. ` +
	"Check for an empty variable, or use /v1/txn to change exactly this key")

// CleanKey reports whether a KV key or prefix is still the same after the path of its URL has been
// cleaned. Clients, proxies and servers may all clean a path, some of them after decoding it.
func CleanKey(key string) bool {
	if key == "" {
		return true
	}
	for element := range strings.SplitSeq(strings.TrimSuffix(key, "/"), "/") {
		if element == "" || element == "." || element == ".." {
			return false
		}
	}
	return true
}

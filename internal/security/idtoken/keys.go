package idtoken

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	keysTTL          = 10 * time.Minute // keys are refetched after this time, so that a withdrawn key is no longer trusted
	keysMaxStale     = time.Hour        // how long cached keys are used while the issuer is unreachable
	minFetchInterval = 10 * time.Second // minimum time between fetches; any client can send a token with an unknown key
	fetchTimeout     = 5 * time.Second
)

// keySet implements oidc.KeySet for one token.
type keySet struct {
	verifier *Verifier
	issuer   *Issuer
	failure  error // error from VerifySignature; the library preserves only its text
}

// VerifySignature implements oidc.KeySet.
func (k *keySet) VerifySignature(ctx context.Context, token string) (payload []byte, err error) {
	defer func() { k.failure = err }()
	for _, renew := range []bool{false, true} { // the issuer may have a new key
		keys, err := k.verifier.keys(ctx, k.issuer, renew)
		if err != nil {
			return nil, err
		}
		if payload, err = keys.VerifySignature(ctx, token); err == nil {
			return payload, nil
		}
	}
	return nil, ErrToken.WithHint("the token is not signed with any of its issuer's keys")
}

// remoteKeys caches the keys that an issuer has published.
type remoteKeys struct {
	fetching sync.Mutex // held during a fetch; acquired before mu
	tried    time.Time
	failure  error

	mu      sync.Mutex
	keys    *oidc.StaticKeySet
	fetched time.Time
}

func (v *Verifier) keys(ctx context.Context, i *Issuer, renew bool) (*oidc.StaticKeySet, error) {
	if i.Keys != "" {
		return parseKeys([]byte(i.Keys))
	}
	keys, err := v.remote(ctx, keySource{url: i.URL, ca: i.CA}, renew)
	if err != nil {
		return nil, ErrKeys.WithHint("%v; if members cannot reach the issuer without credentials, add the issuer's keys to the grant (--oidc-jwks)", err)
	}
	return keys, nil
}

// keySource is a server that publishes keys.
type keySource struct {
	url       string
	ca        string // PEM bundle; empty means the system roots
	direct    bool   // url is the key set itself, not an issuer with a discovery document
	plaintext bool   // http URLs are allowed
}

// remote returns the keys of a source. If renew is set, it fetches them again unless it has done so
// recently.
func (v *Verifier) remote(ctx context.Context, from keySource, renew bool) (*oidc.StaticKeySet, error) {
	v.mu.Lock()
	r := v.issuers[from]
	if r == nil {
		r = new(remoteKeys)
		v.issuers[from] = r
	}
	v.mu.Unlock()
	if keys := r.cached(v.env.Now(), keysTTL); keys != nil && !renew {
		return keys, nil // do not wait for a slow fetch triggered by a token with an unknown key
	}
	r.fetching.Lock()
	defer r.fetching.Unlock()
	now := v.env.Now()
	if (renew || r.cached(now, keysTTL) == nil) && now.Sub(r.tried).Abs() > minFetchInterval {
		keys, err := v.fetch(context.WithoutCancel(ctx), from) // the result serves other requests too
		if r.tried, r.failure = v.env.Now(), err; err == nil {
			r.mu.Lock()
			r.keys, r.fetched = keys, now
			r.mu.Unlock()
		}
	}
	if keys := r.cached(now, keysMaxStale); keys != nil {
		return keys, nil
	}
	return nil, cmp.Or(r.failure, errors.New("the cached keys are too old"))
}

// cached returns the cached keys, or nil if they are older than age.
func (r *remoteKeys) cached(now time.Time, age time.Duration) *oidc.StaticKeySet {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.fetched).Abs() > age {
		return nil
	}
	return r.keys
}

// CheckReachable returns an error unless the issuer's signing keys can be read.
func (v *Verifier) CheckReachable(ctx context.Context, i *Issuer) error {
	if i.Keys != "" {
		return nil
	}
	if _, err := v.fetch(ctx, keySource{url: i.URL, ca: i.CA}); err != nil {
		return ErrIssuer.WithHint("cannot fetch the issuer's signing keys: %v. Pass --oidc-ca if the issuer uses a private CA, or --oidc-jwks if members cannot fetch the keys without credentials", err)
	}
	return nil
}

// fetch reads the discovery document of a source, if it has one, and then its keys.
func (v *Verifier) fetch(ctx context.Context, from keySource) (*oidc.StaticKeySet, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var trust authn.Outbound
	if from.ca != "" {
		trust.CAs = []byte(from.ca)
	}
	config, err := authn.OutboundConfig(trust, v.env)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: wait.Dial, TLSClientConfig: config, DisableKeepAlives: true}
	client := &http.Client{Transport: limitedTransport{transport, from.plaintext}}
	var discovered struct {
		Keys string `json:"jwks_uri"`
	}
	if from.direct {
		discovered.Keys = from.url
	} else {
		provider, err := oidc.NewProvider(oidc.ClientContext(ctx, client), from.url)
		if err != nil {
			return nil, err
		}
		if err := provider.Claims(&discovered); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, discovered.Keys, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	return parseKeys(data)
}

// limitedTransport requires HTTPS unless plaintext is set. It limits the size of responses and
// hides the bodies of error responses from callers.
type limitedTransport struct {
	next      http.RoundTripper
	plaintext bool
}

// RoundTrip implements http.RoundTripper.
func (b limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" && !b.plaintext {
		return nil, errors.New("the URL must use https")
	}
	response, err := b.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusBadRequest {
		return nil, errors.Join(fmt.Errorf("the server responded with status %d", response.StatusCode), response.Body.Close())
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxDocument)
	return response, nil
}

// parseKeys parses the public signing keys of a JSON Web Key Set. It skips keys of unknown types,
// as RFC 7517 recommends.
func parseKeys(data []byte) (*oidc.StaticKeySet, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(data, &set); err != nil || len(set.Keys) > maxKeys {
		return nil, fmt.Errorf(`the key set must be JSON with at most %d keys, as in {"keys": [...]}`, maxKeys)
	}
	keys := new(oidc.StaticKeySet)
	for _, text := range set.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(text) != nil || k.Use == "enc" {
			continue
		}
		if !k.IsPublic() {
			return nil, errors.New("the key set contains a private or shared key: publish only public keys")
		}
		keys.PublicKeys = append(keys.PublicKeys, k.Key)
	}
	if len(keys.PublicKeys) == 0 {
		return nil, errors.New("the key set contains no public signing key")
	}
	return keys, nil
}

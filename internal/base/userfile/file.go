// Package userfile reads and parses the files, pipes and values that users supply.
//
// Libraries decode UTF-16, YAML and JSON. This package adds limits on size and nesting, refuses what
// a library would silently change, and gives errors their line and key. It also converts line
// endings, expands ~ in paths, and parses sizes and durations. It does not interpret settings, parse
// PEM (see package pemfile), or read files that only Holdfast writes.
//
// Input is never silently dropped, truncated or rounded. ReadFile, Read and Open return the bytes
// unmodified. Errors may quote a key but never a value from a file, because the value may be a
// secret. Only functions that take a path access the file system; all others are pure.
package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"
)

// Size limits in bytes, before any encoding conversion.
const (
	MaxSecret = 1 << 20   // tokens, keys, codes and passwords
	MaxConfig = 16 << 20  // configuration files, policies and rules
	MaxData   = 512 << 20 // exports and other bulk data that is loaded into memory
)

// ErrTooLarge is wrapped by errors for input that exceeds a limit.
var ErrTooLarge = errors.New("too large")

// Open opens a file or pipe that is read as a stream, such as a snapshot. It expands ~ like Path.
func Open(name string) (*os.File, error) {
	path, _, err := Path(name)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		_ = f.Close()
		return nil, fmt.Errorf("%s is a directory; specify a file", name)
	}
	return f, nil
}

// ReadFile returns the unmodified content of a file or pipe, which must not exceed limit bytes. Use
// it for values and binary files. Errors include the file name.
func ReadFile(name string, limit int64) ([]byte, error) {
	f, err := Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return Read(f, name, limit)
}

// Read is like ReadFile, but reads an open file or stream. The name, such as "standard input", is
// used in errors.
func Read(r io.Reader, name string, limit int64) ([]byte, error) {
	tooLarge := func() error {
		return fmt.Errorf("%s is %w: the limit is %s; check that the path is correct", name, ErrTooLarge, ExactSize(limit))
	}
	chunk := int64(4 << 10)
	if f, ok := r.(fs.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			if info.Size() > limit {
				return nil, tooLarge()
			}
			chunk = info.Size() + 1
		}
	}
	// Chunks are concatenated only at the end, so memory use stays within the limit even for
	// unbounded input.
	var chunks [][]byte
	for left := limit + 1; left > 0; chunk = min(2*chunk+512, 4<<20) {
		buf := make([]byte, min(chunk, left))
		n, err := fill(r, buf)
		chunks, left = append(chunks, buf[:n]), left-int64(n)
		switch {
		case left == 0:
		case errors.Is(err, io.EOF) && len(chunks) == 1:
			return chunks[0], nil
		case errors.Is(err, io.EOF):
			return bytes.Join(chunks, nil), nil
		case err != nil:
			return nil, fmt.Errorf("reading %s: %w", name, err)
		}
	}
	return nil, tooLarge()
}

// fill is like io.ReadFull, but distinguishes the end of r from an io.ErrUnexpectedEOF returned by
// r itself.
func fill(r io.Reader, buf []byte) (n int, err error) {
	for n < len(buf) && err == nil {
		var more int
		more, err = r.Read(buf[n:])
		n += more
	}
	return n, err
}

// ReadText reads a text file and converts it with Text. Errors include the file name.
func ReadText(name string, limit int64) ([]byte, error) {
	f, err := Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadTextFrom(f, name, limit)
}

// ReadTextFrom is like ReadText, but reads an open file or stream.
func ReadTextFrom(r io.Reader, name string, limit int64) ([]byte, error) {
	data, err := Read(r, name, limit)
	if err != nil {
		return nil, err
	}
	text, err := Text(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// ReadConfig calls ReadText with the limit MaxConfig. It has the same signature as os.ReadFile.
func ReadConfig(name string) ([]byte, error) { return ReadText(name, MaxConfig) }

// ReadSecret returns the token or code in a text file, with surrounding white space removed.
func ReadSecret(name string) (string, error) {
	text, err := ReadText(name, MaxSecret)
	return Trim(string(text)), err
}

// Trim removes white space and byte-order marks around a token. These characters also occur in
// environment variables and arguments that were set with $(cat FILE).
func Trim(text string) string {
	return strings.TrimFunc(text, func(c rune) bool { return unicode.IsSpace(c) || c == '\ufeff' })
}

// WithoutLinks resolves the symbolic links in the part of path that exists.
func WithoutLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(WithoutLinks(parent), filepath.Base(path))
	}
	return path
}

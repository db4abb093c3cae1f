// Package userfile is the front end for every file, pipe and value that users write or name.
//
// Job: limits on size and nesting; byte-order marks, UTF-16 and line ends; ~ in paths; YAML and
// JSON with errors that name the line, the key and what to write; sizes and durations. Not its
// job: the meaning of a setting, PEM (package pemfile), and files that only Holdfast writes.
//
// Invariants: nothing is silently dropped, truncated or rounded. ReadFile, Read and Open never
// change a byte. Errors may quote a key but never a value from a file, because it may be a secret.
// Only the functions that take a path use the file system; all others are pure.
package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode"
)

// The size limits, in bytes as stored.
const (
	MaxSecret = 1 << 20   // tokens, keys, codes and passwords
	MaxConfig = 16 << 20  // configuration files, policies and rules
	MaxData   = 512 << 20 // exports and other bulk data that is loaded whole
)

// ErrTooLarge is in the chain of the error about input above a limit.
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
		return nil, fmt.Errorf("%s is a directory: name a file", name)
	}
	return f, nil
}

// ReadFile returns the exact bytes of a file or pipe of at most limit bytes. It is for values and
// binary files. Its errors name the file.
func ReadFile(name string, limit int64) ([]byte, error) {
	f, err := Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return Read(f, name, limit)
}

// Read is like ReadFile for an open file or a stream. name is for errors: "standard input".
func Read(r io.Reader, name string, limit int64) ([]byte, error) {
	tooLarge := func() error {
		return fmt.Errorf("%s is %w: the limit is %s; check that it is the right file", name, ErrTooLarge, formatSize(limit))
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
	// Chunks are joined only at the end, so an endless pipe costs no more memory than the limit.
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

// fill is like io.ReadFull, but keeps the end of r apart from an io.ErrUnexpectedEOF of r itself.
func fill(r io.Reader, buf []byte) (n int, err error) {
	for n < len(buf) && err == nil {
		var more int
		more, err = r.Read(buf[n:])
		n += more
	}
	return n, err
}

// ReadText reads a text file and converts it with Text. Its errors name the file.
func ReadText(name string, limit int64) ([]byte, error) {
	f, err := Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadTextFrom(f, name, limit)
}

// ReadTextFrom is like ReadText for an open file or a stream.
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

// ReadConfig is ReadText with the limit MaxConfig, in the shape of os.ReadFile.
func ReadConfig(name string) ([]byte, error) { return ReadText(name, MaxConfig) }

// ReadSecret returns the token or code in a text file, without the white space around it.
func ReadSecret(name string) (string, error) {
	text, err := ReadText(name, MaxSecret)
	return Trim(string(text)), err
}

// Trim removes white space and byte-order marks around a token. A variable or an argument that was
// filled with $(cat FILE) has them too.
func Trim(text string) string {
	return strings.TrimFunc(text, func(c rune) bool { return unicode.IsSpace(c) || c == '\ufeff' })
}

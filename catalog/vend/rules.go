package vend

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// rules decide which requests are signed. They list what is allowed, and refuse all else: S3 has
// many parameters and headers that change what a request does.
type rules struct {
	bucket, prefix string
	write          bool
	kmsKey         string // that the bucket's writes name
}

// objectCalls are the calls on one object, by their method and their sorted parameters. The value
// says whether a call needs the right to write.
var objectCalls = map[string]bool{
	"GET": false, "HEAD": false, "GET partNumber": false, "HEAD partNumber": false,
	"PUT": true, "DELETE": true,
	"POST uploads": true, "PUT partNumber uploadId": true, "GET uploadId": true, "POST uploadId": true, "DELETE uploadId": true,
}

// listParameters are those of both versions of ListObjects.
var listParameters = []string{
	"list-type", "prefix", "delimiter", "max-keys", "continuation-token", "start-after", "marker", "encoding-type", "fetch-owner",
}

// harmlessHeaders give nobody access, and concern only the object of the request. Grants, tags and
// locks are not among them. Nor are user metadata, with which MinIO unpacks an archive to any keys.
var harmlessHeaders = []string{
	"x-amz-content-sha256", "x-amz-decoded-content-length", "x-amz-trailer", "x-amz-te", "x-amz-user-agent", "x-amz-sdk-checksum-algorithm",
	"x-amz-mp-object-size", "x-amz-server-side-encryption", "x-amz-storage-class", "x-amz-copy-source-range", "x-amz-copy-source-if-match",
}

const (
	// deleteKeysMax is the limit of S3 for the objects that one request deletes.
	deleteKeysMax = 1000
	// deleteQuotesMax limits the quotation marks of such a request, and so its XML attributes.
	// The decoder takes 48 bytes for an attribute of four.
	deleteQuotesMax = 10 * deleteKeysMax
	// keyBytesMax is twice the limit of S3 for a key, and uriBytesMax twice that for all headers.
	keyBytesMax, uriBytesMax = 2 << 10, 16 << 10
)

func (r rules) check(op operation) error {
	if err := r.checkHeaders(op); err != nil {
		return err
	}
	// AWS's libraries add x-id, which only names the call.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(op.query)), func(name string) bool { return name == "x-id" })
	for name, values := range op.query {
		if len(values) != 1 || strings.Contains(name, " ") {
			return fmt.Errorf("the parameter %.100q is malformed, or has several values", name)
		}
	}
	call := strings.Join(append([]string{op.method}, names...), " ")
	writes, known := objectCalls[call]
	switch {
	case strings.ContainsFunc(op.method, func(c rune) bool { return c < 'A' || c > 'Z' }):
		return errors.New("its method is malformed")
	case op.key != "" && known:
		return r.checkKey(op.key, writes)
	case op.key == "" && call == "POST delete":
		return r.checkDeletes(op.body)
	case op.key == "" && op.method == http.MethodGet && !slices.ContainsFunc(names, func(n string) bool { return !slices.Contains(listParameters, n) }):
		return r.checkKey(op.query.Get("prefix"), false)
	}
	return errors.New("it signs only requests that read, write, copy, list and delete the files of a table")
}

func (r rules) checkHeaders(op operation) error {
	for name := range op.headers {
		value, lower := op.headers.Get(name), strings.ToLower(name)
		switch {
		// Nobody can read an archived object, so it would block a move of the bucket.
		case lower == "x-amz-storage-class" && slices.Contains([]string{"GLACIER", "DEEP_ARCHIVE"}, strings.ToUpper(strings.TrimSpace(value))):
			return fmt.Errorf("files in the storage class %.100s cannot be read; choose another one", value)
		case slices.Contains(harmlessHeaders, lower), strings.HasPrefix(lower, "x-amz-checksum-"):
		case lower == "x-amz-server-side-encryption-aws-kms-key-id" && value == r.kmsKey:
		case name == copyHeader && op.method == http.MethodPut:
			source, err := url.PathUnescape(strings.TrimPrefix(value, "/"))
			key, ours := strings.CutPrefix(source, r.bucket+"/")
			// Some stores decode the source before they look for a version in it, or decode it twice.
			if err != nil || !ours || strings.ContainsAny(source, "?#") || r.checkKey(key, false) != nil || r.checkKey(decodedAgain(key), false) != nil {
				return fmt.Errorf("the source of the copy is not a file in the table's folder %s", r.prefix)
			}
		default:
			return fmt.Errorf("it has the header %.100s; turn off the engine's option that sets it", lower)
		}
	}
	return nil
}

func decodedAgain(key string) string {
	if again, err := url.PathUnescape(key); err == nil {
		return again
	}
	return key
}

// hiddenParent matches a level that becomes ".." in a proxy that decodes a path twice, or that
// drops the parameters after a semicolon, as Java's servlet containers do.
var hiddenParent = regexp.MustCompile(`(?i)(^|/|%2f|%5c)(\.|%2e){2}($|/|;|%2f|%5c|%3b)`)

// checkKey checks the key of an object, or the prefix of a list.
func (r rules) checkKey(key string, writes bool) error {
	if len(key) > keyBytesMax {
		return fmt.Errorf("a key has more than %d bytes; use shorter names", keyBytesMax)
	}
	inside, ok := strings.CutPrefix(key, r.prefix)
	if !ok {
		return fmt.Errorf("%.300q is not in the table's folder %s", key, r.prefix)
	}
	// A store on a file system, or a proxy in front of a store, may resolve such names.
	odd := func(level string) bool { return strings.Trim(level, ". ") == "" }
	if inside != "" && slices.ContainsFunc(strings.Split(strings.TrimSuffix(inside, "/"), "/"), odd) ||
		hiddenParent.MatchString(inside) || strings.Contains(inside, `\`) || hasControl(inside) {
		return fmt.Errorf("%.300q has an empty level, a level of dots, a backslash or a control character", key)
	}
	// A store on a file system may ignore the case of letters.
	switch folded := strings.ToLower(strings.ToUpper(inside)); {
	case writes && !r.write:
		return errors.New("the user may only read this table here; writing needs the right to commit to it, on a cluster that is no read replica")
	case writes && (strings.Contains(folded, metadataMark) || slices.Contains(metadataFolders, folded)):
		return errors.New("only the catalog writes and deletes metadata files")
	}
	return nil
}

func hasControl(text string) bool {
	return !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl)
}

// checkDeletes checks the body of DeleteObjects. It accepts only plain XML, in which the store
// cannot find another key than this function does.
func (r rules) checkDeletes(body string) error {
	malformed := fmt.Errorf("to delete several objects, the request must have a plain list of 1 to %d keys as its body", deleteKeysMax)
	if strings.Contains(body, "<!") { // comments, CDATA and entities
		return malformed
	}
	if strings.Count(body, `"`)+strings.Count(body, "'") > deleteQuotesMax {
		return malformed
	}
	d, open, keys, key := xml.NewDecoder(strings.NewReader(body)), "", 0, ""
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) && keys > 0 {
			return nil
		}
		if err != nil || keys > deleteKeysMax || len(key) > keyBytesMax {
			return malformed
		}
		switch t := token.(type) {
		case xml.StartElement:
			open, key = open+"/"+t.Name.Local, ""
			if !slices.Contains([]string{"/Delete", "/Delete/Quiet", "/Delete/Object", "/Delete/Object/Key"}, open) {
				return malformed
			}
		case xml.CharData:
			key += string(t)
		case xml.EndElement:
			if open = open[:strings.LastIndexByte(open, '/')]; t.Name.Local != "Key" {
				continue
			}
			keys++
			if err := r.checkKey(key, true); err != nil {
				return err
			}
		default: // only <?xml … ?> is left
			if open != "" {
				return malformed
			}
		}
	}
}

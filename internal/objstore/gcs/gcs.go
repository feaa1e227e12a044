// Package gcs is the objstore.Client for Google Cloud Storage.
//
// It uses Google's generated client for the JSON API, and Application Default Credentials. A write
// is one request with the object's CRC-32C; a conditional one requires generation 0. Only
// cmd/tidewater imports this package: see docs/decisions/0023-cloud-stores.md.
package gcs

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"google.golang.org/api/googleapi"
	"google.golang.org/api/option"
	storage "google.golang.org/api/storage/v1"

	"tidewater/internal/objstore"
)

// Register makes objstore.Open accept gs:// buckets.
func Register() { objstore.Register(objstore.SchemeGCS, connect) }

type client struct {
	objects *storage.ObjectsService
	bucket  string
}

func connect(cfg objstore.Config, web *http.Client) (objstore.Client, error) {
	own := *web
	own.Transport = uploads{web.Transport}
	// A token never travels in plain text. Only emulators speak HTTP, and they need none.
	if strings.HasPrefix(cfg.Endpoint, "https://") && !cfg.NoOwnTokens {
		own.Transport = &login{next: own.Transport}
	}
	service, err := storage.NewService(context.Background(), option.WithHTTPClient(&own), option.WithEndpoint(cfg.Endpoint+"/storage/v1/"))
	if err != nil {
		return nil, err
	}
	service.UserAgent = objstore.UserAgent
	return &client{objects: service.Objects, bucket: cfg.Bucket}, nil
}

// Put implements objstore.Client.
func (c *client) Put(ctx context.Context, key string, body objstore.Body, ifAbsent bool) error {
	const contentType = "application/octet-stream"
	sum := base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, body.CRC))
	ctx, media := watch(ctx, body)
	// Without chunks, the library neither buffers nor retries.
	call := c.objects.Insert(c.bucket, &storage.Object{Name: key, Crc32c: sum, ContentType: contentType}).
		Media(media, googleapi.ChunkSize(0), googleapi.ContentType(contentType))
	if ifAbsent {
		call.IfGenerationMatch(0)
	}
	stored, err := call.Context(ctx).Do()
	if err != nil {
		return classify(err, errNoBucket)
	}
	if stored.Name != key || int64(stored.Size) != body.Size {
		return foreign("a write")
	}
	return nil
}

// Get implements objstore.Client.
func (c *client) Get(ctx context.Context, key string, offset, length int64) (*http.Response, error) {
	call := c.objects.Get(c.bucket, key).Context(ctx)
	if length > 0 {
		call.Header().Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	} else if offset > 0 {
		call.Header().Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	resp, err := call.Download()
	switch status := statusOf(err); {
	case status == http.StatusRequestedRangeNotSatisfiable:
		return nil, nil
	case status == http.StatusNotFound:
		// Errors of downloads are plain text, like those of a proxy. A request for metadata is
		// answered in JSON.
		if _, err := c.Head(ctx, key); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%w: the object exists, but its download was not found", objstore.ErrUnavailable)
	case err != nil:
		return nil, classify(err, objstore.ErrNotFound)
	case resp.Header.Get("X-Goog-Generation") == "":
		resp.Body.Close()
		return nil, foreign("a read")
	}
	return resp, nil
}

// Head implements objstore.Client.
func (c *client) Head(ctx context.Context, key string) (objstore.Info, error) {
	o, err := c.objects.Get(c.bucket, key).Context(ctx).Do()
	if err != nil {
		return objstore.Info{}, classify(err, objstore.ErrNotFound)
	}
	return infoOf(o)
}

// infoOf uses the time at which the content was written. "updated" also changes with metadata.
func infoOf(o *storage.Object) (objstore.Info, error) {
	written, err := time.Parse(time.RFC3339Nano, o.TimeCreated)
	if err != nil {
		return objstore.Info{}, foreign("a request for metadata")
	}
	return objstore.Info{Key: o.Name, Size: int64(o.Size), LastModified: written}, nil
}

// List implements objstore.Client.
func (c *client) List(ctx context.Context, prefix, from, token string, max int) ([]objstore.Info, string, error) {
	call := c.objects.List(c.bucket).Prefix(prefix).MaxResults(int64(max)).Fields("kind", "nextPageToken", "items(name,size,timeCreated)")
	if from != "" {
		call.StartOffset(from)
	}
	if token != "" {
		call.PageToken(token)
	}
	page, err := call.Context(ctx).Do()
	if err != nil {
		return nil, "", classify(err, errNoBucket)
	}
	if page.Kind != "storage#objects" {
		return nil, "", foreign("a list")
	}
	objects := make([]objstore.Info, len(page.Items))
	for i, o := range page.Items {
		if objects[i], err = infoOf(o); err != nil {
			return nil, "", err
		}
	}
	return objects, page.NextPageToken, nil
}

// Delete implements objstore.Client.
func (c *client) Delete(ctx context.Context, key string) error {
	err := c.objects.Delete(c.bucket, key).Context(ctx).Do()
	// A missing right, a retention policy or a hold. Wrong or expired credentials get 401.
	if statusOf(err) == http.StatusForbidden {
		return fmt.Errorf("%w: %.300v", objstore.ErrDeleteRefused, err)
	}
	return classify(err, objstore.ErrNotFound)
}

var errNoBucket = fmt.Errorf("%w: no such bucket", objstore.ErrDenied) // the caller names it

func foreign(request string) error {
	return fmt.Errorf("%w: the answer to %s is not that of Google Cloud Storage; check endpoint and proxy", objstore.ErrUnavailable, request)
}

// statusOf returns the HTTP status of an error, or 0.
func statusOf(err error) int {
	if answer, ok := errors.AsType[*googleapi.Error](err); ok {
		return answer.Code
	}
	return 0
}

// classify turns the library's error into one of objstore. notFound is what the store's 404 means
// for the request.
func classify(err, notFound error) error {
	if err == nil {
		return nil
	}
	answer, ok := errors.AsType[*googleapi.Error](err)
	if !ok {
		return fmt.Errorf("%w: %w", objstore.ErrUnavailable, err) // no answer, or no JSON
	}
	// Message is set only if the body is an error in Google's format.
	switch message := strings.ToLower(answer.Message); {
	case message == "":
		return objstore.StatusError(answer.Code, fmt.Sprintf("%.200q", answer.Body))
	case answer.Code == http.StatusNotFound && strings.Contains(message, "bucket does not exist"):
		return errNoBucket
	case answer.Code == http.StatusNotFound:
		return notFound
	case answer.Code == http.StatusBadRequest && strings.Contains(message, "crc32c"):
		return fmt.Errorf("%w: the body was damaged on its way to the store: %s", objstore.ErrUnavailable, answer.Message)
	}
	return objstore.StatusError(answer.Code, answer.Message)
}

// Package azure is the objstore.Client for Azure Blob Storage.
//
// It uses Microsoft's client for the Blob API. Lists start at a key with startFrom, which requires
// service version 2026-02-06. Accounts with a hierarchical namespace are refused: they list folders
// as objects, and sort in another order. Only cmd/tidewater imports this package: see
// docs/decisions/0023-cloud-stores.md.
package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/google/uuid"

	"tidewater/internal/objstore"
)

// Register makes objstore.Open accept abfss:// buckets.
func Register() {
	objstore.Register(objstore.SchemeAzure, connect)
	objstore.RegisterFolderTokens(objstore.SchemeAzure, openFolderTokens)
}

// blockBytes is how much of an upload is in memory. Azure needs the MD5 of a request's body before
// the body, so larger objects are sent in blocks.
const blockBytes = 8 << 20

type client struct{ container *container.Client }

// Put implements objstore.Client. Blocks are invisible until the last request commits them, and
// that request has the condition. Azure drops uncommitted blocks after a week.
func (c client) Put(ctx context.Context, key string, body objstore.Body, ifAbsent bool) error {
	to := c.container.NewBlockBlobClient(key)
	var condition *blob.AccessConditions
	if ifAbsent {
		condition = &blob.AccessConditions{ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)}}
	}
	buffer := make([]byte, min(body.Size, blockBytes))
	var blocks []string
	for left := body.Size; ; {
		block := buffer[:min(left, blockBytes)]
		if _, err := io.ReadFull(body, block); err != nil {
			return err
		}
		digest := md5.Sum(block)
		content, check := streaming.NopCloser(bytes.NewReader(block)), blob.TransferValidationTypeMD5(digest[:])
		if body.Size <= blockBytes {
			_, err := to.Upload(ctx, content, &blockblob.UploadOptions{AccessConditions: condition, TransactionalValidation: check})
			return classifyWrite(err, ifAbsent)
		}
		// All writers of a key share its uncommitted blocks. Random ids keep their bytes apart.
		id := uuid.New()
		blocks = append(blocks, base64.StdEncoding.EncodeToString(id[:]))
		if _, err := to.StageBlock(ctx, blocks[len(blocks)-1], content, &blockblob.StageBlockOptions{TransactionalValidation: check}); err != nil {
			return classifyWrite(err, ifAbsent)
		}
		if left -= int64(len(block)); left == 0 {
			_, err := to.CommitBlockList(ctx, blocks, &blockblob.CommitBlockListOptions{AccessConditions: condition})
			return classifyWrite(err, ifAbsent)
		}
	}
}

// Get implements objstore.Client.
func (c client) Get(ctx context.Context, key string, offset, length int64) (*http.Response, error) {
	// A count of 0 reads to the end.
	got, err := c.container.NewBlobClient(key).DownloadStream(ctx, &blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: offset, Count: max(length, 0)}})
	if answerOf(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return nil, nil
	}
	if err != nil {
		return nil, classify(err)
	}
	resp := &http.Response{Body: got.Body, ContentLength: -1, Header: http.Header{}}
	if got.ContentLength != nil {
		resp.ContentLength = *got.ContentLength
	}
	if got.ContentRange != nil {
		resp.Header.Set("Content-Range", *got.ContentRange)
	}
	return resp, nil
}

// Head implements objstore.Client.
func (c client) Head(ctx context.Context, key string) (objstore.Info, error) {
	p, err := c.container.NewBlobClient(key).GetProperties(ctx, nil)
	if err != nil {
		return objstore.Info{}, classify(err)
	}
	if p.ContentLength == nil || p.LastModified == nil {
		return objstore.Info{}, errIncomplete
	}
	return objstore.Info{Key: key, Size: *p.ContentLength, LastModified: *p.LastModified}, nil
}

// List implements objstore.Client.
func (c client) List(ctx context.Context, prefix, from, token string, max int) (objects []objstore.Info, next string, _ error) {
	page, err := c.container.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{
		Prefix: optional(prefix), Marker: optional(token), MaxResults: new(int32(max)),
	}).NextPage(context.WithValue(ctx, startFromPolicy{}, from))
	if err != nil {
		return nil, "", classify(err)
	}
	if page.Segment == nil {
		return nil, "", errIncomplete
	}
	for _, b := range page.Segment.BlobItems {
		p := b.Properties
		if b.Name == nil || p == nil || p.ContentLength == nil || p.LastModified == nil {
			return nil, "", errIncomplete
		}
		// Only accounts with a hierarchical namespace say whether an entry is a file or a directory.
		if p.ResourceType != nil && *p.ResourceType != "" {
			return nil, "", fmt.Errorf("%w: the storage account has a hierarchical namespace, so its lists are not sorted by key; use an account without one",
				objstore.ErrUnfit)
		}
		objects = append(objects, objstore.Info{Key: *b.Name, Size: *p.ContentLength, LastModified: *p.LastModified})
	}
	if page.NextMarker != nil {
		next = *page.NextMarker
	}
	return objects, next, nil
}

// startFromPolicy adds the parameter of that name to the request that has it in its context. The
// library has an option for it, but version 1.8.0 drops the option in flat lists.
type startFromPolicy struct{}

// Do implements policy.Policy. It runs before the request is signed.
func (startFromPolicy) Do(r *policy.Request) (*http.Response, error) {
	if from, _ := r.Raw().Context().Value(startFromPolicy{}).(string); from != "" {
		r.Raw().URL.RawQuery += "&startFrom=" + strings.ReplaceAll(url.QueryEscape(from), "+", "%20")
	}
	return r.Next()
}

func optional(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// Delete implements objstore.Client.
func (c client) Delete(ctx context.Context, key string) error {
	_, err := c.container.NewBlobClient(key).Delete(ctx, nil)
	// Wrong or expired credentials have other codes.
	if code := answerOf(err).ErrorCode; code == "AuthorizationPermissionMismatch" || immutable(code) {
		return fmt.Errorf("%w: %s", objstore.ErrDeleteRefused, code)
	}
	return classify(err)
}

var errIncomplete = fmt.Errorf("%w: the store's answer is incomplete", objstore.ErrUnavailable)

func immutable(code string) bool {
	return code == "BlobImmutableDueToPolicy" || code == "BlobImmutableDueToLegalHold"
}

// answerOf returns the store's answer in an error, or an empty one.
func answerOf(err error) *azcore.ResponseError {
	if answer, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return answer
	}
	return &azcore.ResponseError{}
}

func classifyWrite(err error, ifAbsent bool) error {
	switch code := answerOf(err).ErrorCode; {
	case ifAbsent && (code == "BlobAlreadyExists" || immutable(code)):
		return objstore.ErrExists
	case immutable(code):
		return fmt.Errorf("%w: %s", objstore.ErrDenied, code)
	case code == "Md5Mismatch":
		return fmt.Errorf("%w: the body was damaged on its way to the store: %s", objstore.ErrUnavailable, code)
	case code == "InvalidBlockList":
		// Another writer's commit has dropped our blocks. The next attempt finds its object.
		return fmt.Errorf("%w: %s", objstore.ErrUnavailable, code)
	}
	return classify(err)
}

// classify turns the library's error into one of objstore. It leaves out the request's URL, which
// may have a SAS token.
func classify(err error) error {
	if err == nil {
		return nil
	}
	answer := answerOf(err)
	switch {
	case answer.StatusCode == 0:
		if failed, ok := errors.AsType[*url.Error](err); ok {
			err = failed.Err
		}
		return fmt.Errorf("%w: %w", objstore.ErrUnavailable, err)
	case answer.ErrorCode == "BlobNotFound":
		return objstore.ErrNotFound
	case answer.ErrorCode == "ContainerNotFound":
		return fmt.Errorf("%w: no such container", objstore.ErrDenied) // the caller names it
	case answer.ErrorCode == "AuthenticationFailed":
		return fmt.Errorf("%w: AuthenticationFailed; check the key or token, its expiry, and this machine's clock", objstore.ErrDenied)
	}
	return objstore.StatusError(answer.StatusCode, answer.ErrorCode)
}

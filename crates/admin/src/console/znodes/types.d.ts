// The types of value.js.

type Bytes = Uint8Array<ArrayBuffer>;

interface DecodedValue {
  /** The bytes in the znode. */
  stored: Bytes | null;
  /** The same, or the content of its gzip. */
  plain: Bytes;
  /** Null unless `plain` is UTF-8. */
  text: string | null;
  isGzip: boolean;
  /** Describes the compression. */
  note: string;
}

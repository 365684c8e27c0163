import { describe, expect, it } from "vitest";
import { decodeFileText, isMisread } from "../../lib/core/file-text.js";

describe("text of a file", () => {
  const text = "name: wéb\nport: 80\n";
  const utf16 = (marked: string): Buffer => Buffer.from(marked, "utf16le");

  it.each<[title: string, bytes: Uint8Array]>([
    ["UTF-8", Buffer.from(text)],
    ["UTF-8 with a byte order mark, as Notepad saves it", Buffer.from(`\ufeff${text}`)],
    ["UTF-16, as PowerShell writes it", utf16(`\ufeff${text}`)],
    ["UTF-16 without a mark", utf16(text)],
    ["big-endian UTF-16", utf16(`\ufeff${text}`).swap16()],
    ["big-endian UTF-16 without a mark", utf16(text).swap16()],
    ["lines that end with CR LF", Buffer.from(text.replaceAll("\n", "\r\n"))],
    ["lines that end with CR alone", Buffer.from(text.replaceAll("\n", "\r"))],
  ])("is read from %s", (_title, bytes) => {
    expect(decodeFileText(bytes)).toBe(text);
  });

  it("is recognised when its encoding is neither UTF-8 nor UTF-16", () => {
    expect(isMisread(decodeFileText(Buffer.from(text, "latin1")))).toBe(true);
    expect(isMisread(decodeFileText(Buffer.from(text)))).toBe(false);
  });
});

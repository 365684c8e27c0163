/** Gives these namespaces and files a prefix of their own, so that the lab can run beside them. Import it first. */
process.env["LAB_SITE"] = `busy${process.env["LAB_SITE"] ?? ""}`;

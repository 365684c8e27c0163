export interface MessageClass<Fields, Message> {
  encode(fields: Fields): { finish(): Uint8Array };
  decode(bytes: Uint8Array): Message;
}

/** Returns a message as its receiver sees it, with the default value in every field that is left out. */
export const decoded = <Fields, Message>(type: MessageClass<Fields, Message>, fields: NoInfer<Fields>): Message =>
  type.decode(type.encode(fields).finish());

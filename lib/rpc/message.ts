/**
 * Returns a copy of a decoded message in which some fields differ. A spread would lose every field that has its default
 * value, because those are on the prototype.
 */
export const withFields = <Message extends object>(message: Message, fields: Partial<NoInfer<Message>>): Message =>
  Object.assign(Object.create(Object.getPrototypeOf(message) as object) as Message, message, fields);

// Code generated from proto/api/src/failure/table.rs. DO NOT EDIT.
package dev.trilith;

/** A limit that a request can exceed. */
public enum Limit {
    /** A limit that this client does not know. */
    UNSPECIFIED,
    /** The length of the key in bytes. */
    KEY_BYTES,
    /** The length of the value in bytes. */
    VALUE_BYTES,
    /** The number of operations. */
    BATCH_OPERATIONS,
    /** The size of the batch in bytes. */
    BATCH_BYTES,
    /** The size of the values that a batch or transaction reads in bytes. */
    READ_BYTES,
    /** The size of the written data and the replies in bytes. */
    WRITTEN_BYTES,
    /** The size of the request in bytes. */
    REQUEST_BYTES,
    /** The memory of the decoded request in bytes. */
    DECODED_REQUEST_BYTES,
    /** The size of the command in bytes. */
    COMMAND_BYTES,
    /** The length of the message in bytes. */
    MESSAGE_BYTES,
    /** The length of the channel or pattern in bytes. */
    CHANNEL_BYTES,
    /** The snapshot TTL in milliseconds. */
    SNAPSHOT_TTL,
    /** The number of interests of a watch. */
    WATCH_INTERESTS,
    /** The number of values of an item in an index. */
    INDEX_VALUES,
    /** The number of indexes of a table. */
    INDEXES,
    /** The number of tables. */
    TABLES,
    /** The number of partitions. */
    PARTITIONS,
    /** The number of active moves. */
    ACTIVE_MOVES,
    /** The number of ids in one command. */
    ALLOCATED_IDS,
    /** The number of settings. */
    SETTINGS,
    /** The number of bytes of a setting's name. */
    SETTING_NAME_BYTES,
    /** The number of bytes of a setting's value. */
    SETTING_VALUE_BYTES,
    /** The number of bytes of the author. */
    AUTHOR_BYTES,
    /** The number of users. */
    USERS,
    /** The number of bytes of an owner. */
    OWNER_BYTES,
    /** The number of grants of a user. */
    GRANTS,
    /** The number of bytes of a grant. */
    GRANT_BYTES,
    /** The number of identities of a user. */
    IDENTITIES,
    /** The number of bytes of an identity. */
    IDENTITY_BYTES,
    /** The number of bytes of a token issuer. */
    TOKEN_ISSUER_BYTES,
    /** The size of the changed index entries and the replaced data in bytes. */
    DERIVED_BYTES,
    /** The work of the command or transaction in bytes. */
    WORK_BYTES,
    /** The memory of the command in bytes. */
    MEMORY_BYTES,
}
